package main

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
)

var zeros = make([]byte, 16<<20)

func serveBackend(address string) error {
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	for {
		connection, err := listener.Accept()
		if err != nil {
			return err
		}
		go func() {
			defer connection.Close()
			for reader := bufio.NewReader(connection); respond(reader, connection) == nil; {
			}
		}()
	}
}

// respond reads a request body of `up` bytes and responds with `down` bytes. Both query parameters default to 0.
//
// The response is one write. With the several of net/http, the size of a target's first TLS record would vary.
func respond(reader *bufio.Reader, connection net.Conn) error {
	request, err := http.ReadRequest(reader)
	if err != nil {
		return err
	}
	received, err := io.Copy(io.Discard, request.Body)
	if err != nil {
		return err
	}
	up, _ := strconv.ParseInt(request.URL.Query().Get("up"), 10, 64)
	down, _ := strconv.Atoi(request.URL.Query().Get("down"))
	status := "200 OK"
	if received != up || down < 0 || down > len(zeros) {
		status, down = "400 Bad Request", 0
	}
	head := fmt.Appendf(nil, "HTTP/1.1 %s\r\nContent-Type: image/png\r\nContent-Length: %d\r\n\r\n", status, down)
	_, err = (&net.Buffers{head, zeros[:down]}).WriteTo(connection)
	return err
}
