// Counts the instructions that the gateway spends in user space on a request in each version of HTTP and on a full
// TLS handshake, prints a table and exits with 1 if a count is above its limit.
//
// Instruction counts do not depend on the load of the machine, so they show changes of 1 % that times cannot. One
// worker runs under callgrind; client and backend are part of this program.
//
// Go orders the groups of a ClientHello itself. This setting puts X25519 before P-384, as Chrome and OpenSSL do.
//
//go:debug tlsdemote256ecc=0
package main

import (
	"crypto/tls"
	"flag"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strings"
)

// Highest counts for one operation. Lower them when the gateway becomes cheaper; explain in the commit why one rises.
const (
	limitHTTP1 = 33_550
	limitHTTP2 = 27_500
	// Client and backend speak HTTP/2, as for gRPC.
	limitHTTP2Backend = 29_300
	limitHandshake    = 1_128_000
	// Chrome gets X25519MLKEM768.
	limitHandshakeChrome = 1_435_000
	// A browser's request, without and with the default access log. The thread that writes the log is not counted.
	limitBrowserHTTP1       = 47_900
	limitBrowserHTTP1Logged = 50_250
	limitBrowserHTTP2       = 37_800
	limitBrowserHTTP2Logged = 40_600
	// Each is about 6,000 above the same request to an open route, which is the row before.
	limitToken   = 42_700
	limitSession = 41_000
	// Has more room, because the number of acknowledgments depends on timing.
	limitHTTP3 = 58_900
	// Guards the goal of 1.2 times the CPU time of HTTP/2, which the benchmark measures. The ratio of the counts is
	// higher, because the transport of HTTP/2 is in the kernel.
	limitHTTP3Streams = 41_000
)

// Other work of the worker, such as its timers, falls into some measurements: the lowest count is the one that is
// repeatable.
const measurements = 3

type operation struct {
	setup setup
	name  string
	limit int
	// Operations in each measurement, and before the first.
	count int
	// Runs right before the measurement, because the gateway closes connections that wait.
	connect connector
}

type (
	traffic   func(count int) error
	connector func(*gateway) (traffic, error)
)

func http3Requests(g *gateway) (traffic, error) { return newHTTP3(g).requests, nil }
func http3Streams(g *gateway) (traffic, error)  { return (&quicStreams{gateway: g}).requests, nil }

func handshakes(groups []tls.CurveID) connector {
	return func(g *gateway) (traffic, error) {
		return func(count int) error { return g.handshakes(groups, count) }, nil
	}
}

// requestsWith uses HTTP/1.1 and adds the lines in `fields`.
func requestsWith(host, fields string) connector {
	return func(g *gateway) (traffic, error) {
		client, err := newHTTP1(g, host)
		return func(count int) error { return client.requests(count, host, fields) }, err
	}
}

// tokenRequests sends the token of the gateway's issuer.
func tokenRequests(host string) connector {
	return func(g *gateway) (traffic, error) {
		return requestsWith(host, "Authorization: Bearer "+g.issuer.token+"\r\n")(g)
	}
}

// sessionRequests sends the cookie of a login at the gateway with the setup `login`.
func sessionRequests(running gateways, login setup) connector {
	return func(g *gateway) (traffic, error) {
		origin, err := running.get(login)
		if err != nil {
			return nil, err
		}
		cookie, err := logIn(origin)
		if err != nil {
			return nil, err
		}
		return requestsWith(host, cookie)(g)
	}
}

var (
	program  = flag.String("program", "../../target/instructions/portcullis", "gateway; the limits are for the profile instructions")
	only     = flag.String("only", "", "measure only the operations whose name contains this text")
	profiles = flag.String("profiles", "", "folder that gets the profile of each operation, for callgrind_annotate")
)

func main() {
	flag.Parse()
	withinLimits, err := measure()
	if err != nil {
		fmt.Fprintln(os.Stderr, "error:", err)
		os.Exit(2)
	}
	if !withinLimits {
		os.Exit(1)
	}
}

func measure() (bool, error) {
	provider, err := startProvider()
	if err != nil {
		return false, err
	}
	defer provider.Close()
	running := gateways{}
	defer running.stop()
	plain, logged, quic := setup{}, setup{accessLog: true}, setup{http3: true}
	login := setup{metadata: fmt.Sprintf(loginSite, provider.URL)}
	operations := []operation{
		{plain, "HTTP/1.1 request", limitHTTP1, 500, requestsWith(host, "")},
		{plain, "HTTP/1.1, token not checked", limitToken, 500, tokenRequests(host)},
		{plain, "HTTP/1.1, cached token", limitToken, 500, tokenRequests(tokenHost)},
		{plain, "HTTP/1.1, session not checked", limitSession, 500, sessionRequests(running, login)},
		{login, "HTTP/1.1, cached session", limitSession, 500, sessionRequests(running, login)},
		{plain, "HTTP/2 request, 10 streams", limitHTTP2, 1000, http2Requests},
		{setup{http2Backend: true, metadata: http2Site}, "HTTP/2 backend, 10 streams", limitHTTP2Backend, 1000, http2Requests},
		{plain, "browser, HTTP/1.1, no log", limitBrowserHTTP1, 500, browserHTTP1},
		{logged, "browser, HTTP/1.1, access log", limitBrowserHTTP1Logged, 500, browserHTTP1},
		{plain, "browser, HTTP/2, no log", limitBrowserHTTP2, 1000, browserHTTP2},
		{logged, "browser, HTTP/2, access log", limitBrowserHTTP2Logged, 1000, browserHTTP2},
		{plain, "full handshake and GET", limitHandshake, 40, handshakes(onlyX25519)},
		{plain, "handshake, groups of OpenSSL", limitHandshake, 40, handshakes(ofOpenSSL)},
		{plain, "handshake, groups of Chrome", limitHandshakeChrome, 40, handshakes(ofChrome)},
		{quic, "HTTP/3 request, 1 stream", limitHTTP3, 500, http3Requests},
		{quic, "HTTP/3 request, 10 streams", limitHTTP3Streams, 1000, http3Streams},
	}
	withinLimits := true
	fmt.Printf("%-30s %12s %12s\n", "instructions", "count", "limit")
	for _, operation := range operations {
		if !strings.Contains(operation.name, *only) {
			continue
		}
		count, err := operation.lowestCount(running)
		if err != nil {
			return false, fmt.Errorf("%s: %w", operation.name, err)
		}
		remark := ""
		if count > operation.limit {
			withinLimits, remark = false, "  above the limit"
		}
		fmt.Printf("%-30s %12d %12d%s\n", operation.name, count, operation.limit, remark)
	}
	return withinLimits, nil
}

func (o operation) lowestCount(running gateways) (int, error) {
	g, err := running.get(o.setup)
	if err != nil {
		return 0, err
	}
	run, err := o.connect(g)
	if err != nil {
		return 0, err
	}
	if err := run(o.count); err != nil {
		return 0, err
	}
	lowest := math.MaxInt
	for range measurements {
		total, err := g.count(func() error { return run(o.count) })
		if err != nil {
			return 0, err
		}
		lowest = min(lowest, total/o.count)
	}
	if *profiles != "" {
		err = os.WriteFile(filepath.Join(*profiles, strings.ReplaceAll(o.name, "/", "")), g.profile, 0o644)
	}
	return lowest, err
}
