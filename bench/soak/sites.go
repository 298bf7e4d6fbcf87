package main

import (
	"context"
	"fmt"
	"io"
	"math/rand"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
)

// backends are `web`, which answers over HTTP/1.1 and HTTP/2, and `hung`, which neither reads nor answers.
type backends struct {
	ports map[string]string
	lock  sync.Mutex
	held  []net.Conn
}

// page is 1 MiB of text that compresses to about half.
var page = func() []byte {
	text, random := make([]byte, mib), rand.New(rand.NewSource(1))
	for at := range text {
		text[at] = byte('a' + random.Intn(16))
	}
	return text
}()

func startBackends() *backends {
	web, hung := listen(), listen()
	b := &backends{ports: map[string]string{"web": port(web.Addr().String()), "hung": port(hung.Addr().String())}}
	server := http.Server{Handler: http.HandlerFunc(answer), Protocols: new(http.Protocols)}
	server.ConnContext = func(ctx context.Context, connection net.Conn) context.Context {
		shortenQueue(connection)
		return ctx
	}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	go func() { must(server.Serve(web)) }()
	go func() {
		for {
			if connection, err := hung.Accept(); err == nil {
				b.lock.Lock()
				b.held = append(b.held, connection)
				if len(b.held) > 4000 {
					b.held[0].Close()
					b.held = b.held[1:]
				}
				b.lock.Unlock()
			}
		}
	}()
	return b
}

func (b *backends) closeAll() {
	b.lock.Lock()
	defer b.lock.Unlock()
	for _, connection := range b.held {
		connection.Close()
	}
	b.held = nil
}

func answer(response http.ResponseWriter, request *http.Request) {
	switch request.URL.Path {
	case "/page":
		response.Header().Set("Content-Type", "text/html")
		response.Header().Set("Content-Length", strconv.Itoa(16*len(page)))
		for range 16 {
			if _, err := response.Write(page); err != nil {
				return
			}
		}
	case "/socket", "/chat":
		connection, _, err := http.NewResponseController(response).Hijack()
		if err != nil {
			return
		}
		defer connection.Close()
		_, err = io.WriteString(connection, "HTTP/1.1 101 OK\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n")
		if request.URL.Path == "/chat" {
			_, _ = io.CopyBuffer(struct{ io.Writer }{connection}, struct{ io.Reader }{connection}, make([]byte, 64))
			return
		}
		for err == nil {
			_, err = connection.Write(page)
		}
	default:
		_, _ = io.Copy(io.Discard, request.Body)
		_, _ = io.WriteString(response, "ok")
	}
}

func sites(b *backends) string {
	hung := "http://127.0.0.1:" + b.ports["hung"]
	return site("healthy", b.ports["web"]) + site("slow", b.ports["web"]) + site("hung", b.ports["hung"]) +
		site("shared", b.ports["web"], "backend-protocol: GRPC") +
		site("login", b.ports["web"], "auth-url: "+hung+"/check") +
		site("mirror", b.ports["web"], "mirror-target: "+hung+"/copy")
}

// site is the host NAME.test, in a namespace of its own.
func site(name, port string, annotations ...string) string {
	annotations = append(annotations, `proxy-body-size: "0"`, `ssl-redirect: "false"`)
	const prefix = "\n    nginx.ingress.kubernetes.io/"
	return fmt.Sprintf(`---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: %[1]s}
spec: {ports: [{name: http, port: 80}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: web, namespace: %[1]s, labels: {kubernetes.io/service-name: web}}
addressType: IPv4
ports: [{name: http, port: %[2]s}]
endpoints: [{addresses: [127.0.0.1]}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: web
  namespace: %[1]s
  annotations:%[3]s
spec:
  rules:
  - host: %[1]s.test
    http:
      paths:
      - {path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}
`, name, port, prefix+strings.Join(annotations, prefix))
}

// patterns is a site with paths that are regular expressions.
func patterns(name, port string, count int, pattern string) string {
	var text strings.Builder
	text.WriteString(site(name, port, `use-regex: "true"`))
	for number := range count {
		fmt.Fprintf(&text, "      - {path: '/%s%d', pathType: ImplementationSpecific, ", pattern, number)
		text.WriteString("backend: {service: {name: web, port: {number: 80}}}}\n")
	}
	return text.String()
}
