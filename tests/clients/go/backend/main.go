// The backend of the client tests: HTTP/1.1 and gRPC behind the gateway, and the same under TLS for clients that
// connect directly.
//
// It prints its ports, then "steady" when the first request for /steady arrives. Those requests are answered with "go
// on" until a line arrives on standard input. The end of standard input ends the program.
package main

import (
	"bufio"
	"context"
	"flag"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/interop/grpc_testing"
)

func main() {
	certificate := flag.String("certificate", "", "certificate chain for direct connections, PEM")
	key := flag.String("key", "", "its private key, PEM")
	scripts := flag.String("scripts", "", "folder of the scripts of web pages")
	flag.Parse()

	steady := newSteady()
	calls := grpc.NewServer()
	grpc_testing.RegisterTestServiceServer(calls, testService{steady: steady})
	site := newSite(steady, os.DirFS(*scripts))
	direct := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.Header.Get("Content-Type"), "application/grpc") {
			calls.ServeHTTP(w, r)
		} else {
			site.ServeHTTP(w, r)
		}
	})

	plain, impatient, grpcListener, tls := listen(), listen(), listen(), listen()
	go func() { log.Fatal(http.Serve(plain, site)) }()
	go func() { log.Fatal(impatientServer(site).Serve(impatient)) }()
	go func() { log.Fatal(calls.Serve(grpcListener)) }()
	go func() { log.Fatal(http.ServeTLS(tls, direct, *certificate, *key)) }()
	fmt.Println(port(plain), port(impatient), port(grpcListener), port(tls))

	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		steady.stop()
	}
}

func listen() net.Listener {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}
	return listener
}

func port(listener net.Listener) int {
	return listener.Addr().(*net.TCPAddr).Port
}

// impatientServer announces that it closes idle connections after a second. A request that arrives later gets no
// response: in production that happens when both sides decide at the same moment, here every time.
func impatientServer(site http.Handler) *http.Server {
	type lastUse struct{}
	return &http.Server{
		ConnContext: func(ctx context.Context, _ net.Conn) context.Context {
			return context.WithValue(ctx, lastUse{}, new(time.Time))
		},
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			used := r.Context().Value(lastUse{}).(*time.Time)
			if !used.IsZero() && time.Since(*used) > 2200*time.Millisecond {
				panic(http.ErrAbortHandler)
			}
			w.Header().Set("Keep-Alive", "timeout=1")
			site.ServeHTTP(w, r)
			*used = time.Now()
		}),
	}
}
