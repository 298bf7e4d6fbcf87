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
)

// Highest counts for one operation. Lower them when the gateway becomes cheaper; explain in the commit why one rises.
const (
	limitHTTP1     = 41_700
	limitHTTP2     = 37_100
	limitHandshake = 1_128_000
	// A cached token may cost 15 % more than a request without one, including the bytes of its header.
	limitToken = limitHTTP1 * 115 / 100
	// A session of a login may add 15 %.
	limitSession = limitHTTP1 * 115 / 100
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
	run   func(count int) error
}

func main() {
	program := flag.String("program", "../../target/release/portcullis", "gateway, built with --release")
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
	http1, err := newHTTP1(gateway, host)
	if err != nil {
		return false, err
	}
	withToken, err := newHTTP1(gateway, tokenHost)
	if err != nil {
		return false, err
	}
	http2, err := newHTTP2(gateway)
	if err != nil {
		return false, err
	}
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
	browser, err := newHTTP1(loginGateway, host)
	if err != nil {
		return false, err
	}
	withSession, err := browser.logIn()
	if err != nil {
		return false, err
	}
	operations := []operation{
		{gateway, "HTTP/1.1 request", limitHTTP1, 500, http1.requests},
		{gateway, "HTTP/1.1, token not checked", limitToken, 500, gateway.issuer.requests(http1, host)},
		{gateway, "HTTP/1.1, cached token", limitToken, 500, gateway.issuer.requests(withToken, tokenHost)},
		{loginGateway, "HTTP/1.1 with a session", limitSession, 500, withSession},
		{gateway, "HTTP/2 request, 10 streams", limitHTTP2, 1000, http2.requests},
		{gateway, "full handshake and GET", limitHandshake, 40, gateway.handshakes},
		{quicGateway, "HTTP/3 request, 1 stream", limitHTTP3, 500, newHTTP3(quicGateway).requests},
		{quicGateway, "HTTP/3 request, 10 streams", limitHTTP3Streams, 1000, (&quicStreams{gateway: quicGateway}).requests},
	}
	withinLimits := true
	fmt.Printf("%-28s %12s %12s\n", "instructions", "count", "limit")
	for _, operation := range operations {
		count, err := operation.lowestCount()
		if err != nil {
			return false, fmt.Errorf("%s: %w", operation.name, err)
		}
		remark := ""
		if count > operation.limit {
			withinLimits, remark = false, "  above the limit"
		}
		fmt.Printf("%-28s %12d %12d%s\n", operation.name, count, operation.limit, remark)
	}
	return withinLimits, nil
}

func (o operation) lowestCount() (int, error) {
	if err := o.run(o.count); err != nil {
		return 0, err
	}
	lowest := math.MaxInt
	for range measurements {
		total, err := o.gateway.count(func() error { return o.run(o.count) })
		if err != nil {
			return 0, err
		}
		lowest = min(lowest, total/o.count)
	}
	return lowest, nil
}
