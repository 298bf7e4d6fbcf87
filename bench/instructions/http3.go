package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"runtime"
	"slices"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/http3"
)

// quicClient sends one request at a time, because its concurrent ones would share packets by chance.
type quicClient struct {
	client *http.Client
	url    string
}

func newHTTP3(g *gateway) quicClient {
	transport := &http3.Transport{TLSClientConfig: &tls.Config{RootCAs: g.roots, ServerName: host}}
	return quicClient{&http.Client{Transport: transport, Timeout: timeout}, "https://" + g.address + path}
}

func (c quicClient) requests(count int) error {
	request, err := http.NewRequest(http.MethodGet, c.url, nil)
	if err != nil {
		return err
	}
	request.Host = host
	for range count {
		response, err := c.client.Do(request)
		if err != nil {
			return err
		}
		if err := check(response); err != nil {
			return err
		}
	}
	return nil
}

// quicStreams writes frames itself, so that no library schedules anything between the requests of a round and they
// arrive in one datagram.
type quicStreams struct {
	gateway    *gateway
	connection *quic.Conn
}

func (c *quicStreams) connect() (err error) {
	config := &tls.Config{RootCAs: c.gateway.roots, ServerName: host, NextProtos: []string{http3.NextProtoH3}}
	if c.connection, err = quic.DialAddr(context.Background(), c.gateway.address, config, nil); err != nil {
		return err
	}
	control, err := c.connection.OpenUniStream()
	if err != nil {
		return err
	}
	_, err = control.Write([]byte{controlStream, frameSettings, 0})
	return err
}

// Stream type of RFC 9114, section 6.2.1. HEADERS and SETTINGS have the same frame types as in HTTP/2.
const controlStream = 0

// qpackFields are the fields of the HTTP/2 requests, with the static table of QPACK.
var qpackFields = slices.Concat([]byte{0, 0, 0xd1, 0xd7, 0x50, byte(len(host))}, []byte(host),
	[]byte{0x51}, huffmanPath[1:], []byte("\x5f\x50\x04test"))

func (c *quicStreams) requests(count int) error {
	// An earlier connection could time out during the other measurements.
	if c.connection == nil {
		if err := c.connect(); err != nil {
			return err
		}
	}
	// With a second thread, the connection would send each request as soon as it is written.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	for range count / streams {
		if err := c.round(); err != nil {
			return err
		}
	}
	return nil
}

func (c *quicStreams) round() error {
	var open []*quic.Stream
	for range streams {
		stream, err := c.connection.OpenStream()
		if err != nil {
			return err
		}
		_, err = stream.Write(append([]byte{frameHeaders, byte(len(qpackFields))}, qpackFields...))
		if err := errors.Join(err, stream.Close(), stream.SetReadDeadline(time.Now().Add(timeout))); err != nil {
			return err
		}
		open = append(open, stream)
	}
	for _, stream := range open {
		frames, err := io.ReadAll(stream)
		if err != nil {
			return err
		}
		if !bytes.HasSuffix(frames, body) {
			return fmt.Errorf("a response of %d bytes does not end with the body of the backend", len(frames))
		}
	}
	return nil
}
