package main

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/http3"
)

// The limits of Chrome.
const (
	streamWindow       = 6 << 20
	connectionWindow   = 15 << 20
	connectionsPerHost = 6
)

// newClient returns a client that keeps session tickets and address validation tokens.
func newClient() *http.Client {
	config := &tls.Config{
		ServerName:         *host,
		InsecureSkipVerify: true,
		ClientSessionCache: tls.NewLRUClientSessionCache(1),
	}
	transport := tcpTransport
	if *protocol == "http3" {
		transport = quicTransport
	}
	return &http.Client{Transport: transport(config), Timeout: time.Minute}
}

func tcpTransport(config *tls.Config) http.RoundTripper {
	var protocols http.Protocols
	protocols.SetHTTP1(*protocol == "http1")
	protocols.SetHTTP2(*protocol == "http2")
	return &http.Transport{
		TLSClientConfig:     config,
		Protocols:           &protocols,
		MaxConnsPerHost:     connectionsPerHost,
		MaxIdleConnsPerHost: connectionsPerHost,
		DisableCompression:  true,
		HTTP2: &http.HTTP2Config{
			MaxReceiveBufferPerStream:     streamWindow,
			MaxReceiveBufferPerConnection: connectionWindow,
		},
	}
}

func quicTransport(config *tls.Config) http.RoundTripper {
	return &http3.Transport{
		TLSClientConfig:    config,
		DisableCompression: true,
		QUICConfig: &quic.Config{
			InitialStreamReceiveWindow:     streamWindow,
			InitialConnectionReceiveWindow: connectionWindow,
			TokenStore:                     quic.NewLRUTokenStore(1, 1),
		},
	}
}

type outcome struct {
	firstByte time.Time // of the body
	resumed   bool
}

// exchange sends a body of `up` bytes, and checks the status and length of a response of `down` bytes.
func exchange(client *http.Client, up, down int) (outcome, error) {
	method := http.MethodGet
	if up > 0 {
		method = http.MethodPost
	} else if *protocol == "http3" {
		// As browsers do, if the ticket allows early data.
		method = http3.MethodGet0RTT
	}
	url := fmt.Sprintf("https://%s/?up=%d&down=%d", *server, up, down)
	request, err := http.NewRequest(method, url, bytes.NewReader(zeros[:up]))
	if err != nil {
		return outcome{}, err
	}
	request.Host = *host
	response, err := client.Do(request)
	if err != nil {
		return outcome{}, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK || fmt.Sprint("http", response.ProtoMajor) != *protocol {
		return outcome{}, fmt.Errorf("unexpected response: %s %s", response.Proto, response.Status)
	}
	body := bufio.NewReader(response.Body)
	if _, err := body.Peek(1); err != nil {
		return outcome{}, err
	}
	result := outcome{time.Now(), response.TLS.DidResume}
	length, err := io.Copy(io.Discard, body)
	if err == nil && length != int64(down) {
		err = fmt.Errorf("a body has %d bytes, expected %d", length, down)
	}
	return result, err
}
