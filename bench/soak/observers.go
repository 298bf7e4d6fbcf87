package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"
)

// observer repeats a request that must always succeed.
type observer struct {
	name      string
	times     []time.Duration
	failed    int
	lastError error
	done      chan struct{}
}

func observe(running context.Context, g *gateway) []*observer {
	start := func(name, url, host string, transport *http.Transport) *observer {
		o := &observer{name: name, done: make(chan struct{})}
		transport.TLSClientConfig = &tls.Config{InsecureSkipVerify: true, ServerName: host}
		client := &http.Client{Transport: transport, Timeout: 30 * time.Second}
		go func() {
			defer close(o.done)
			for ; running.Err() == nil; time.Sleep(100 * time.Millisecond) {
				started := time.Now()
				if err := fetch(client, url, host); err != nil {
					o.failed, o.lastError = o.failed+1, err
				}
				o.times = append(o.times, time.Since(started))
			}
		}()
		return o
	}
	return []*observer{
		start("healthy host, new TLS connections", "https://"+g.https, "healthy.test", &http.Transport{DisableKeepAlives: true}),
		start("healthy host, one HTTP/2 connection", "https://"+g.https, "healthy.test", &http.Transport{ForceAttemptHTTP2: true}),
		start("`/healthz`", "http://"+g.admin+"/healthz", "localhost", &http.Transport{DisableKeepAlives: true}),
	}
}

func fetch(client *http.Client, url, host string) error {
	request, err := http.NewRequest(http.MethodGet, url, nil)
	must(err)
	request.Host = host
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", response.Status, body)
	}
	return err
}

func (o *observer) String() string {
	slices.Sort(o.times)
	at := func(percent int) int64 { return o.times[(len(o.times)-1)*percent/100].Milliseconds() }
	return fmt.Sprintf("%d of %d failed; median %d ms, p99 %d ms, longest %d ms", o.failed, len(o.times), at(50), at(99), at(100))
}
