package main

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"time"
)

const host = "app.example.com"

// gateway is one worker under callgrind, with a backend behind it.
type gateway struct {
	folder  string
	address string
	roots   *x509.CertPool
	issuer  *issuer
	process *exec.Cmd
	// Process ID of the generation.
	generation int
	dumps      int
	// The last dump of the worker.
	profile []byte
}

// setup is the configuration of a gateway.
type setup struct {
	http3     bool
	accessLog bool
	// The backend speaks HTTP/2, as for gRPC.
	http2Backend bool
	// Appended to the metadata of the Ingress.
	metadata string
}

// gateways starts each gateway when an operation first needs it.
type gateways map[setup]*gateway

func (running gateways) get(setup setup) (*gateway, error) {
	if running[setup] == nil {
		g, err := startGateway(*program, setup)
		if err != nil {
			return nil, err
		}
		running[setup] = g
	}
	return running[setup], nil
}

func (running gateways) stop() {
	for _, g := range running {
		g.stop()
	}
}

func startGateway(program string, setup setup) (*gateway, error) {
	program, err := filepath.Abs(program)
	if err != nil {
		return nil, err
	}
	answer := answerHTTP1
	if setup.http2Backend {
		answer = answerHTTP2
	}
	backend, err := startBackend(answer)
	if err != nil {
		return nil, err
	}
	issuer, err := startIssuer()
	if err != nil {
		return nil, err
	}
	folder, err := os.MkdirTemp("", "instructions-")
	if err != nil {
		return nil, err
	}
	g := &gateway{folder: folder, roots: x509.NewCertPool(), issuer: issuer}
	if err := g.start(program, backend, setup); err != nil {
		log, _ := os.ReadFile(filepath.Join(folder, "log"))
		g.stop()
		return nil, fmt.Errorf("%w; log of the gateway:\n%s", err, log)
	}
	return g, nil
}

func (g *gateway) start(program string, backend int, setup setup) error {
	manifests := filepath.Join(g.folder, "manifests")
	if err := os.Mkdir(manifests, 0o755); err != nil {
		return err
	}
	if err := g.writeCertificate(manifests); err != nil {
		return err
	}
	site := fmt.Sprintf(site, backend, host) + setup.metadata + g.issuer.ingress()
	if err := os.WriteFile(filepath.Join(manifests, "site.yaml"), []byte(site), 0o644); err != nil {
		return err
	}
	ports, err := freePorts(3)
	if err != nil {
		return err
	}
	log, err := os.Create(filepath.Join(g.folder, "log"))
	if err != nil {
		return err
	}
	g.address = "127.0.0.1:" + ports[1]
	g.process = exec.Command("valgrind", "--tool=callgrind", "--trace-children=yes", "--separate-threads=yes",
		"--instr-atstart=no", "--callgrind-out-file="+filepath.Join(g.folder, "callgrind.%p"),
		program, "serve", "--manifests", manifests, "--bind-address", "127.0.0.1", "--workers", "1",
		"--http-port", ports[0], "--https-port", ports[1], "--admin-port", ports[2])
	g.process.Env = append(os.Environ(), "PORTCULLIS_WORKER_SHUTDOWN_TIMEOUT=1s",
		"PORTCULLIS_ACCESS_LOG="+strconv.FormatBool(setup.accessLog), "PORTCULLIS_USE_HTTP3="+strconv.FormatBool(setup.http3))
	g.process.Stdout, g.process.Stderr = log, log
	if err := g.process.Start(); err != nil {
		return fmt.Errorf("callgrind is part of valgrind: %w", err)
	}
	return g.waitUntilReady("http://127.0.0.1:" + ports[2] + "/api/v1/status")
}

func (g *gateway) waitUntilReady(url string) error {
	var status struct {
		Ready       bool
		Generations []struct{ Pid int }
	}
	for deadline := time.Now().Add(2 * time.Minute); time.Now().Before(deadline); time.Sleep(100 * time.Millisecond) {
		response, err := http.Get(url)
		if err != nil {
			continue
		}
		err = json.NewDecoder(response.Body).Decode(&status)
		response.Body.Close()
		if err == nil && status.Ready && len(status.Generations) == 1 {
			g.generation = status.Generations[0].Pid
			return nil
		}
	}
	return errors.New("the gateway is not ready after 2 minutes")
}

func (g *gateway) stop() {
	if g.process != nil && g.process.Process != nil {
		_ = g.process.Process.Signal(syscall.SIGTERM)
		_ = g.process.Wait()
	}
	_ = os.RemoveAll(g.folder)
}

// count returns the instructions that the worker executes during `run`.
func (g *gateway) count(run func() error) (int, error) {
	if err := g.control("-i", "on"); err != nil {
		return 0, err
	}
	if err := g.control("-z"); err != nil {
		return 0, err
	}
	if err := run(); err != nil {
		return 0, err
	}
	if err := g.control("-d"); err != nil {
		return 0, err
	}
	g.dumps++
	if err := g.control("-i", "off"); err != nil {
		return 0, err
	}
	files, err := filepath.Glob(filepath.Join(g.folder, fmt.Sprintf("callgrind.%d.%d-*", g.generation, g.dumps)))
	if err != nil || len(files) == 0 {
		return 0, fmt.Errorf("callgrind wrote no dump %d of process %d", g.dumps, g.generation)
	}
	// Each thread has a file, and the worker is the busiest.
	most := 0
	for _, file := range files {
		profile, err := os.ReadFile(file)
		if err != nil {
			return 0, err
		}
		totals := regexp.MustCompile(`(?m)^totals: (\d+)`).FindSubmatch(profile)
		if totals == nil {
			return 0, fmt.Errorf("%s has no totals", file)
		}
		if total, _ := strconv.Atoi(string(totals[1])); total > most {
			most, g.profile = total, profile
		}
	}
	if most == 0 {
		return 0, fmt.Errorf("dump %d of process %d has no instructions", g.dumps, g.generation)
	}
	return most, nil
}

func (g *gateway) control(arguments ...string) error {
	command := exec.Command("callgrind_control", append(arguments, strconv.Itoa(g.generation))...)
	output, err := command.CombinedOutput()
	if err != nil || !strings.Contains(string(output), "OK.") {
		return fmt.Errorf("%s: %w\n%s", command, err, output)
	}
	return nil
}

// writeCertificate writes a P-256 certificate and its key, and trusts the CA that issued it.
func (g *gateway) writeCertificate(folder string) error {
	caKey, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	ca := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "Test CA"},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	caDER, err := x509.CreateCertificate(rand.Reader, ca, ca, caKey.Public(), caKey)
	if err != nil {
		return err
	}
	if ca, err = x509.ParseCertificate(caDER); err != nil {
		return err
	}
	g.roots.AddCert(ca)
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	leaf := &x509.Certificate{
		SerialNumber: big.NewInt(2), DNSNames: []string{host, tokenHost}, NotBefore: ca.NotBefore, NotAfter: ca.NotAfter,
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	leafDER, err := x509.CreateCertificate(rand.Reader, leaf, ca, key.Public(), caKey)
	if err != nil {
		return err
	}
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return err
	}
	certificate := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: leafDER})
	if err := os.WriteFile(filepath.Join(folder, "app.crt"), certificate, 0o644); err != nil {
		return err
	}
	private := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER})
	return os.WriteFile(filepath.Join(folder, "app.key"), private, 0o600)
}

// freePorts returns ports that stay bound until this process exits, so the kernel assigns them to no other socket. A
// server with SO_REUSEADDR can listen on them.
func freePorts(count int) ([]string, error) {
	var ports []string
	for range count {
		socket, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
		if err != nil {
			return nil, err
		}
		if err := syscall.SetsockoptInt(socket, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1); err != nil {
			return nil, err
		}
		if err := syscall.Bind(socket, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}); err != nil {
			return nil, err
		}
		address, err := syscall.Getsockname(socket)
		if err != nil {
			return nil, err
		}
		ports = append(ports, strconv.Itoa(address.(*syscall.SockaddrInet4).Port))
	}
	return ports, nil
}

const site = `apiVersion: v1
kind: Service
metadata: {name: app, namespace: default}
spec: {ports: [{name: http, port: 80}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: app, namespace: default, labels: {kubernetes.io/service-name: app}}
addressType: IPv4
ports: [{name: http, port: %d}]
endpoints: [{addresses: [127.0.0.1]}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
spec:
  rules:
  - host: %s
    http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: app, port: {number: 80}}}}]}
metadata:
  name: app
  namespace: default
`
