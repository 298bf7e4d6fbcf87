// Counts the instructions that the gateway spends in user space on a request in each version of HTTP and on a full
// TLS handshake, prints a table and exits with 1 if a count is above its limit.
//
// Instruction counts do not depend on the load of the machine, so they show changes of 1 % that times cannot. One
// worker runs under callgrind; client and backend are part of this program.
package main

import (
	"flag"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strings"
)

// Highest counts for one operation. Lower them when the gateway becomes cheaper; explain in the commit why one rises.
const (
	limitHTTP1     = 41_700
	limitHTTP2     = 37_100
	limitHandshake = 1_128_000
	// These two are 15 % above the count of the same request to an open route, which is the row before.
	limitToken   = 51_700
	limitSession = 49_700
	// Has more room, because the number of acknowledgments depends on timing.
	limitHTTP3 = 67_500
	// Guards the goal of 1.2 times the CPU time of HTTP/2, which the benchmark measures. The ratio of the counts is
	// higher, because the transport of HTTP/2 is in the kernel.
	limitHTTP3Streams = 49_700
)

// Other work of the worker, such as its timers, falls into some measurements: the lowest count is the one that is
// repeatable.
const measurements = 3

type operation struct {
	gateway *gateway
	name    string
	limit   int
	// Operations in each measurement, and before the first.
	count int
	// Runs right before the measurement, because the gateway closes connections that wait.
	connect connector
}

type (
	traffic   func(count int) error
	connector func(*gateway) (traffic, error)
)

// always is for traffic that opens its own connections.
func always(run traffic) connector {
	return func(*gateway) (traffic, error) { return run, nil }
}

// requestsWith uses HTTP/1.1 and adds the lines in `fields`.
func requestsWith(host, fields string) connector {
	return func(g *gateway) (traffic, error) {
		client, err := newHTTP1(g, host)
		return func(count int) error { return client.requests(count, host, fields) }, err
	}
}

// sessionRequests sends the cookie of a login at `origin`.
func sessionRequests(origin *gateway) connector {
	return func(g *gateway) (traffic, error) {
		cookie, err := logIn(origin)
		if err != nil {
			return nil, err
		}
		return requestsWith(host, cookie)(g)
	}
}

func http2Requests(g *gateway) (traffic, error) {
	client, err := newHTTP2(g)
	return client.requests, err
}

var (
	program  = flag.String("program", "../../target/release/portcullis", "gateway, built with --release")
	only     = flag.String("only", "", "measure only the operations whose name contains this text")
	profiles = flag.String("profiles", "", "folder that gets the profile of each operation, for callgrind_annotate")
)

func main() {
	flag.Parse()
	withinLimits, err := measure(*program)
	if err != nil {
		fmt.Fprintln(os.Stderr, "error:", err)
		os.Exit(2)
	}
	if !withinLimits {
		os.Exit(1)
	}
}

func measure(program string) (bool, error) {
	gateway, err := startGateway(program, false, "")
	if err != nil {
		return false, err
	}
	defer gateway.stop()
	// The other counts are those of a gateway without HTTP/3.
	quicGateway, err := startGateway(program, true, "")
	if err != nil {
		return false, err
	}
	defer quicGateway.stop()
	provider, err := startProvider()
	if err != nil {
		return false, err
	}
	defer provider.Close()
	loginGateway, err := startGateway(program, false, fmt.Sprintf(loginSite, provider.URL))
	if err != nil {
		return false, err
	}
	defer loginGateway.stop()
	bearer := "Authorization: Bearer " + gateway.issuer.token + "\r\n"
	operations := []operation{
		{gateway, "HTTP/1.1 request", limitHTTP1, 500, requestsWith(host, "")},
		{gateway, "HTTP/1.1, token not checked", limitToken, 500, requestsWith(host, bearer)},
		{gateway, "HTTP/1.1, cached token", limitToken, 500, requestsWith(tokenHost, bearer)},
		{gateway, "HTTP/1.1, session not checked", limitSession, 500, sessionRequests(loginGateway)},
		{loginGateway, "HTTP/1.1, cached session", limitSession, 500, sessionRequests(loginGateway)},
		{gateway, "HTTP/2 request, 10 streams", limitHTTP2, 1000, http2Requests},
		{gateway, "full handshake and GET", limitHandshake, 40, always(gateway.handshakes)},
		{quicGateway, "HTTP/3 request, 1 stream", limitHTTP3, 500, always(newHTTP3(quicGateway).requests)},
		{quicGateway, "HTTP/3 request, 10 streams", limitHTTP3Streams, 1000, always((&quicStreams{gateway: quicGateway}).requests)},
	}
	withinLimits := true
	fmt.Printf("%-30s %12s %12s\n", "instructions", "count", "limit")
	for _, operation := range operations {
		if !strings.Contains(operation.name, *only) {
			continue
		}
		count, err := operation.lowestCount()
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

func (o operation) lowestCount() (int, error) {
	run, err := o.connect(o.gateway)
	if err != nil {
		return 0, err
	}
	if err := run(o.count); err != nil {
		return 0, err
	}
	lowest := math.MaxInt
	for range measurements {
		total, err := o.gateway.count(func() error { return run(o.count) })
		if err != nil {
			return 0, err
		}
		lowest = min(lowest, total/o.count)
	}
	if *profiles != "" {
		err = os.WriteFile(filepath.Join(*profiles, strings.ReplaceAll(o.name, "/", "")), o.gateway.profile, 0o644)
	}
	return lowest, err
}
