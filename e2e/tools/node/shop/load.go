package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"time"
)

type outcome struct {
	Client string  `json:"client"`
	Time   float64 `json:"time"` // of completion, in seconds since the epoch
	Body   string  `json:"body"`
	Error  string  `json:"error"`
}

// load prints a line of JSON for each request until stop, and then waits for the in-flight requests. It trusts the
// roots in $SSL_CERT_FILE.
func load(stop context.Context, address, url string) {
	dial := func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, address)
	}
	var running sync.WaitGroup
	start := func(name, method string, transport *http.Transport) {
		transport.DialContext = dial
		client := &http.Client{Transport: transport, Timeout: time.Minute}
		report := func() {
			body, err := send(client, method, url)
			result := outcome{Client: name, Time: float64(time.Now().UnixMilli()) / 1000, Body: body}
			if err != nil {
				result.Error = err.Error()
			}
			json.NewEncoder(os.Stdout).Encode(result)
		}
		running.Go(func() {
			for ; stop.Err() == nil; time.Sleep(100 * time.Millisecond) {
				if transport.DisableKeepAlives {
					// A lost SYN must not delay the next attempt, or an outage would appear longer.
					running.Go(report)
				} else {
					report()
				}
			}
		})
	}
	start("new connections", "GET", &http.Transport{DisableKeepAlives: true})
	start("GET over HTTP/1.1", "GET", &http.Transport{})
	start("POST over HTTP/1.1", "POST", &http.Transport{})
	start("POST over HTTP/2", "POST", &http.Transport{ForceAttemptHTTP2: true})
	running.Wait()
}

func send(client *http.Client, method, url string) (string, error) {
	var order io.Reader
	if method == "POST" {
		order = strings.NewReader("order")
	}
	request, err := http.NewRequest(method, url, order)
	if err != nil {
		return "", err
	}
	response, err := client.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("status %d", response.StatusCode)
	}
	return string(body), err
}
