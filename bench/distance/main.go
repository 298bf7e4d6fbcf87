// The programs of ../distance.py: a backend, and a client at the far end of a long path.
package main

import (
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"time"
)

var (
	server    = flag.String("server", "", "IP address and port of the target, or of the backend")
	serverPID = flag.Int("server-pid", 0, "a process in the network namespace of the target")
	host      = flag.String("host", "", "server name")
	protocol  = flag.String("protocol", "http1", "http1, http2 or http3")
	size      = flag.Int("size", 0, "bytes of an upload or download")
	index     = flag.Int("index", 0, "number of the path, unique in a run")
	roundTrip = flag.Duration("round-trip", 100*time.Millisecond, "round-trip time of the empty path")
	rate      = flag.Int("rate", 100, "Mbit/s of the bottleneck in each direction")
	loss      = flag.Float64("loss", 0, "share of the packets that are dropped in each direction")
	seed      = flag.Uint64("seed", 0, "selects the dropped packets")
)

func main() {
	log.SetFlags(0)
	flag.Parse()
	if err := run(flag.Args()); err != nil {
		log.Fatal(err)
	}
}

func run(arguments []string) error {
	if len(arguments) == 0 {
		return errors.New("expected backend, an operation, or exec and a command")
	}
	if arguments[0] == "backend" {
		return serveBackend(*server)
	}
	path, err := openPath()
	if err != nil {
		return err
	}
	// The last packets close the connections at the server.
	defer time.Sleep(*roundTrip)
	if arguments[0] == "exec" {
		command := exec.Command(arguments[1], arguments[2:]...)
		command.Stdout, command.Stderr = os.Stdout, os.Stderr
		return command.Run()
	}
	elapsed, err := measure(arguments[0], path)
	if err == nil {
		fmt.Println(elapsed.Seconds() * 1000)
	}
	return err
}
