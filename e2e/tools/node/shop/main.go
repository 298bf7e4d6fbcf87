// The backend of e2e/node and its clients.
//
//	shop serve
//	shop load ADDRESS URL
package main

import (
	"context"
	"log"
	"os"
	"os/signal"
	"syscall"
)

func main() {
	stop, cancel := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer cancel()
	switch arguments := os.Args[1:]; {
	case len(arguments) == 1 && arguments[0] == "serve":
		serve(stop)
	case len(arguments) == 3 && arguments[0] == "load":
		load(stop, arguments[1], arguments[2])
	default:
		log.Fatal("usage: shop serve | shop load ADDRESS URL")
	}
}
