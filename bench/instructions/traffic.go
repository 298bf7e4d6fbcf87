package main

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"time"
)

const (
	path    = "/1k"
	streams = 10
	timeout = time.Minute
)

var body = bytes.Repeat([]byte("portcullis instr"), 64)

// startBackend answers each request with `body` in one write, and returns its port.
func startBackend(answer func(net.Conn)) (int, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return 0, err
	}
	go func() {
		for {
			connection, err := listener.Accept()
			if err != nil {
				return
			}
			go answer(connection)
		}
	}()
	return listener.Addr().(*net.TCPAddr).Port, nil
}

func responseWith(fields string) []byte {
	return fmt.Appendf(nil, "HTTP/1.1 200 OK\r\n%sContent-Length: %d\r\n\r\n%s", fields, len(body), body)
}

// responses has the response for each request target.
var responses = map[string][]byte{
	path:        responseWith("Server: b\r\nContent-Type: application/octet-stream\r\n"),
	browserPath: responseWith(browserResponseFields),
}

func answerHTTP1(connection net.Conn) {
	defer connection.Close()
	reader := bufio.NewReader(connection)
	for {
		request, err := http.ReadRequest(reader)
		if err != nil || responses[request.RequestURI] == nil {
			return
		}
		if _, err := connection.Write(responses[request.RequestURI]); err != nil {
			return
		}
	}
}

// Lists of groups. Go sends a key share for the first one, and with ML-KEM also for X25519, as these clients do.
var (
	onlyX25519 = []tls.CurveID{tls.X25519}
	ofChrome   = []tls.CurveID{tls.X25519MLKEM768, tls.X25519, tls.CurveP256, tls.CurveP384}
	// OpenSSL 3.0 also lists X448 and finite-field groups, which Go lacks.
	ofOpenSSL = []tls.CurveID{tls.X25519, tls.CurveP256, tls.CurveP384, tls.CurveP521}
)

func (g *gateway) connect(host, protocol string) (*tls.Conn, error) {
	return g.connectWith(onlyX25519, host, protocol)
}

// connectWith performs a full handshake, which must use the first of `groups` and take one round trip.
func (g *gateway) connectWith(groups []tls.CurveID, host, protocol string) (*tls.Conn, error) {
	connection, err := tls.Dial("tcp", g.address, &tls.Config{
		RootCAs: g.roots, ServerName: host, NextProtos: []string{protocol},
		MinVersion: tls.VersionTLS13, CurvePreferences: groups,
	})
	if err != nil {
		return nil, err
	}
	if state := connection.ConnectionState(); state.CurveID != groups[0] || state.HelloRetryRequest {
		connection.Close()
		return nil, fmt.Errorf("expected %v without a HelloRetryRequest, but the gateway chose %v", groups[0], state.CurveID)
	}
	return connection, connection.SetDeadline(time.Now().Add(timeout))
}

func (g *gateway) handshakes(groups []tls.CurveID, count int) error {
	for range count {
		connection, err := g.connectWith(groups, host, "http/1.1")
		if err != nil {
			return err
		}
		client := http1{connection, bufio.NewReader(connection)}
		err = client.request(host, "Connection: close\r\n")
		// The gateway closes first, so its side of the closing is in the count, too.
		_, _ = io.Copy(io.Discard, connection)
		connection.Close()
		if err != nil {
			return err
		}
	}
	return nil
}

type http1 struct {
	connection *tls.Conn
	reader     *bufio.Reader
}

func newHTTP1(g *gateway, host string) (*http1, error) {
	connection, err := g.connect(host, "http/1.1")
	if err != nil {
		return nil, err
	}
	return &http1{connection, bufio.NewReader(connection)}, nil
}

func (c *http1) requests(count int, host, fields string) error {
	for range count {
		if err := c.request(host, fields); err != nil {
			return err
		}
	}
	return nil
}

func (c *http1) request(host, fields string) error {
	return c.send("GET " + path + " HTTP/1.1\r\nHost: " + host + "\r\nUser-Agent: test\r\n" + fields + "\r\n")
}

func (c *http1) send(request string) error {
	if _, err := io.WriteString(c.connection, request); err != nil {
		return err
	}
	response, err := http.ReadResponse(c.reader, nil)
	if err != nil {
		return err
	}
	return check(response)
}

func check(response *http.Response) error {
	defer response.Body.Close()
	received, err := io.ReadAll(response.Body)
	if err != nil {
		return err
	}
	if response.StatusCode != http.StatusOK || !bytes.Equal(received, body) {
		return fmt.Errorf("status %s and %d bytes", response.Status, len(received))
	}
	return nil
}

// http2 writes frames itself, so that the requests of all streams arrive in one TLS record: the count must not depend
// on how a library schedules its writes.
type http2 struct {
	connection *tls.Conn
	reader     *bufio.Reader
	nextStream uint32
}

// Frame types and flags of RFC 9113, section 6.
const (
	frameData         = 0
	frameHeaders      = 1
	frameReset        = 3
	frameSettings     = 4
	frameGoAway       = 7
	frameWindowUpdate = 8

	flagEndStream  = 1
	flagAck        = 1
	flagEndHeaders = 4
)

func openHTTP2(g *gateway) (*http2, error) {
	connection, err := g.connect(host, "h2")
	if err != nil {
		return nil, err
	}
	c := &http2{connection, bufio.NewReader(connection), 1}
	hello := []byte(preface)
	hello = appendFrame(hello, frameSettings, 0, 0, nil)
	hello = appendFrame(hello, frameWindowUpdate, 0, 0, binary.BigEndian.AppendUint32(nil, 1<<30))
	_, err = connection.Write(hello)
	return c, err
}

func http2Requests(g *gateway) (traffic, error) {
	c, err := openHTTP2(g)
	if err != nil {
		return nil, err
	}
	// The first request puts authority and user agent into the dynamic table, to which all others refer.
	first := slices.Concat([]byte{0x82, 0x87, 0x41, byte(len(host))}, []byte(host), huffmanPath, []byte("\x7a\x04test"))
	return c.repeat(slices.Concat([]byte{0x82, 0x87, 0xbf}, huffmanPath, []byte{0xbe})), c.round(1, first)
}

// huffmanPath is the field `:path: /1k`, which is not indexed and Huffman-encoded as most clients do it.
var huffmanPath = []byte{0x04, 0x83, 0x60, 0x3d, 0x7f}

func (c *http2) repeat(fields []byte) traffic {
	return func(count int) error {
		for range count / streams {
			if err := c.round(streams, fields); err != nil {
				return err
			}
		}
		return nil
	}
}

// round sends requests on new streams at once and reads all responses.
func (c *http2) round(streams int, fields []byte) error {
	var requests []byte
	for range streams {
		requests = appendFrame(requests, frameHeaders, flagEndHeaders|flagEndStream, c.nextStream, fields)
		c.nextStream += 2
	}
	if _, err := c.connection.Write(requests); err != nil {
		return err
	}
	received := 0
	for open := streams; open > 0; {
		frame, err := readFrame(c.reader)
		if err != nil {
			return err
		}
		switch frame.kind {
		case frameReset, frameGoAway:
			return fmt.Errorf("the gateway sent a frame of type %d: %x", frame.kind, frame.payload)
		case frameSettings:
			if frame.flags&flagAck == 0 {
				if _, err := c.connection.Write(appendFrame(nil, frameSettings, flagAck, 0, nil)); err != nil {
					return err
				}
			}
		case frameData:
			received += len(frame.payload)
			if frame.flags&flagEndStream != 0 {
				open--
			}
		}
	}
	if received != streams*len(body) {
		return errors.New("responses do not have the length of the backend's")
	}
	return nil
}

type frame struct {
	kind, flags byte
	stream      uint32
	payload     []byte
}

func readFrame(reader io.Reader) (frame, error) {
	var head [9]byte
	if _, err := io.ReadFull(reader, head[:]); err != nil {
		return frame{}, err
	}
	payload := make([]byte, int(head[0])<<16|int(head[1])<<8|int(head[2]))
	_, err := io.ReadFull(reader, payload)
	return frame{head[3], head[4], binary.BigEndian.Uint32(head[5:]), payload}, err
}

func appendFrame(to []byte, kind, flags byte, stream uint32, payload []byte) []byte {
	length := len(payload)
	to = append(to, byte(length>>16), byte(length>>8), byte(length), kind, flags)
	return append(binary.BigEndian.AppendUint32(to, stream), payload...)
}
