package main

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"io"
	"math/rand"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/http3"
)

// load is a kind of client. `run` holds what it has opened until the context ends. It ignores errors, because the
// gateway is expected to refuse and reset these clients.
type load struct {
	name    string
	clients int
	run     func(context.Context, *gateway)
}

// streams is the number of requests on each HTTP/2 and HTTP/3 connection.
const streams = 100

var cookie = strings.Repeat("c", 15_000)

var loads = []load{
	{"slow readers, HTTP/1.1", 600, http1("GET /page HTTP/1.1\r\nHost: slow.test\r\n\r\n", 0)},
	{"slow readers, HTTP/2", 8, http2("slow.test", "/page", 0)},
	{"slow readers, HTTP/2 backend", 8, http2("shared.test", "/page", 0)},
	{"slow readers, HTTP/3", 6, quicStreams("slow.test", "/page", 0)},
	{"slow readers, WebSocket", 300,
		http1("GET /socket HTTP/1.1\r\nHost: slow.test\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n", 0)},
	{"compression", 4, http2("slow.test", "/page", 0, "accept-encoding", "br")},
	{"stalled uploads, HTTP/1.1", 400, http1("POST / HTTP/1.1\r\nHost: hung.test\r\nContent-Length: 99999999\r\n\r\n", 8)},
	{"stalled uploads, HTTP/2", 8, http2("hung.test", "/", 4)},
	{"stalled uploads, HTTP/3", 6, quicStreams("hung.test", "/", 1)},
	{"mirrors", 100, http1("POST / HTTP/1.1\r\nHost: mirror.test\r\nContent-Length: 99999999\r\n\r\n", 1)},
	{"hung login service", 12, http2("login.test", "/", 4, "cookie", cookie)},
	{"unfinished heads", 1000, http1("GET / HTTP/1.1\r\nCookie: "+strings.Repeat(cookie, 4), 0)},
	{"silent handshakes", 1500, func(running context.Context, g *gateway) { _, _ = dial(running, g.https) }},
	{"objects", 1, objects},
}

// repeat starts the client again every 5 to 15 s. All clients of a wave first start at once.
func (l load) repeat(running context.Context, g *gateway) {
	for running.Err() == nil {
		round, stop := context.WithTimeout(running, 5*time.Second+time.Duration(rand.Int63n(int64(10*time.Second))))
		l.run(round, g)
		<-round.Done()
		stop()
	}
}

func dial(running context.Context, address string) (net.Conn, error) {
	connection, err := new(net.Dialer).DialContext(running, "tcp", address)
	if err == nil {
		shortenQueue(connection)
		context.AfterFunc(running, func() {
			_ = connection.(*net.TCPConn).SetLinger(0)
			connection.Close()
		})
	}
	return connection, err
}

// shortenQueue keeps the peers of the gateway from using up the machine's memory for TCP, at which the kernel drops the
// packets of all programs.
func shortenQueue(connection net.Conn) {
	_ = connection.(*net.TCPConn).SetWriteBuffer(64 << 10)
}

// http1 sends a head and this many mebibytes, and reads nothing.
func http1(head string, mebibytes int) func(context.Context, *gateway) {
	return func(running context.Context, g *gateway) {
		connection, err := dial(running, g.http)
		if err == nil {
			_, err = io.WriteString(connection, head)
		}
		for sent := 0; sent < mebibytes && err == nil; sent++ {
			_, err = connection.Write(page)
		}
	}
}

// http2 opens streams with this many DATA frames each, and reads nothing.
func http2(host, path string, frames int, fields ...string) func(context.Context, *gateway) {
	const data, headers, settings, endStream, endHeaders = 0, 1, 4, 1, 4
	frame := func(all []byte, kind, flags byte, stream int, payload []byte) []byte {
		all = append(append(all, binary.BigEndian.AppendUint32(nil, uint32(len(payload)))[1:]...), kind, flags)
		return append(binary.BigEndian.AppendUint32(all, uint32(stream)), payload...)
	}
	method, flags := "GET", byte(endHeaders|endStream)
	if frames > 0 {
		method, flags = "POST", endHeaders
	}
	var block []byte
	for at, text := range append([]string{":method", method, ":scheme", "https", ":authority", host, ":path", path}, fields...) {
		// Literal fields without indexing (RFC 7541, sections 5.1 and 6.2.2).
		if at%2 == 0 {
			block = append(block, 0)
		}
		if block = append(block, byte(min(len(text), 127))); len(text) >= 127 {
			block = binary.AppendUvarint(block, uint64(len(text)-127))
		}
		block = append(block, text...)
	}
	all := frame(frame([]byte("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"), settings, 0, 0, nil), settings, 1, 0, nil)
	for number := range streams {
		all = frame(all, headers, flags, 2*number+1, block)
		for range frames {
			all = frame(all, data, 0, 2*number+1, page[:16_000])
		}
	}
	return func(running context.Context, g *gateway) {
		if connection, err := dial(running, g.https); err == nil {
			_, _ = tls.Client(connection, &tls.Config{InsecureSkipVerify: true, ServerName: host, NextProtos: []string{"h2"}}).Write(all)
		}
	}
}

// quicStreams opens streams that upload this many mebibytes each, and reads no body.
func quicStreams(host, path string, mebibytes int) func(context.Context, *gateway) {
	return func(running context.Context, g *gateway) {
		transport := &http3.Transport{
			TLSClientConfig:    &tls.Config{InsecureSkipVerify: true, ServerName: host},
			QUICConfig:         &quic.Config{InitialStreamReceiveWindow: 32 << 10, InitialConnectionReceiveWindow: 8 * mib},
			DisableCompression: true,
		}
		defer transport.Close()
		body := string(page[:mebibytes*mib])
		for range streams {
			request, err := http.NewRequestWithContext(running, http.MethodPost, "https://"+g.https+path, strings.NewReader(body))
			must(err)
			request.Host = host
			go func() { _, _ = transport.RoundTrip(request) }()
		}
		<-running.Done()
	}
}

// objects changes an Ingress whose patterns are too large to compile and one whose patterns are slow, and requests the
// second.
func objects(running context.Context, g *gateway) {
	web, version := g.backends.ports["web"], fmt.Sprint(rand.Intn(1000))
	must(g.write("large", patterns("large", web, 1000, version+"/[a-z]{4000}")))
	must(g.write("costly", patterns("costly", web, 30, "(.{1,99}){1,40}!"+version)))
	for ; running.Err() == nil; time.Sleep(time.Second) {
		http1("GET /"+strings.Repeat("a", 3900)+" HTTP/1.1\r\nHost: costly.test\r\n\r\n", 0)(running, g)
	}
}
