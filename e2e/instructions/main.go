// Counts the instructions that the gateway spends in user space on an HTTP/1.1 request, an HTTP/2 request and a full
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
	limitHTTP1     = 39_900
	limitHTTP2     = 35_500
	limitHandshake = 1_135_000
)

// Other work of the worker, such as its timers, falls into some measurements: the lowest count is the one that is
// repeatable.
const measurements = 3

type operation struct {
	name  string
	limit int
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
	gateway, err := startGateway(program)
	if err != nil {
		return false, err
	}
	defer gateway.stop()
	http1, err := newHTTP1(gateway)
	if err != nil {
		return false, err
	}
	http2, err := newHTTP2(gateway)
	if err != nil {
		return false, err
	}
	operations := []operation{
		{"HTTP/1.1 request", limitHTTP1, 500, http1.requests},
		{"HTTP/2 request, 10 streams", limitHTTP2, 1000, http2.requests},
		{"full handshake and GET", limitHandshake, 40, gateway.handshakes},
	}
	withinLimits := true
	fmt.Printf("%-28s %12s %12s\n", "instructions", "count", "limit")
	for _, operation := range operations {
		count, err := operation.lowestCount(gateway)
		if err != nil {
			return false, fmt.Errorf("%s: %w", operation.name, err)
		}
		verdict := ""
		if count > operation.limit {
			withinLimits, verdict = false, "  above the limit"
		}
		fmt.Printf("%-28s %12d %12d%s\n", operation.name, count, operation.limit, verdict)
	}
	return withinLimits, nil
}

func (o operation) lowestCount(gateway *gateway) (int, error) {
	if err := o.run(o.count); err != nil {
		return 0, err
	}
	lowest := math.MaxInt
	for range measurements {
		total, err := gateway.count(func() error { return o.run(o.count) })
		if err != nil {
			return 0, err
		}
		lowest = min(lowest, total/o.count)
	}
	return lowest, nil
}
