package main

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"
)

const (
	documentSize = 64 << 10
	resources    = 50
)

// The resources of a page have these sizes in turn, 1 MB in total.
var resourceSizes = []int{1 << 10, 4 << 10, 10 << 10, 25 << 10, 60 << 10}

type operation struct {
	// prepare is not timed, and loses no packet.
	prepare func(*http.Client) error
	// run returns the end of the timed part.
	run func(*http.Client) (time.Time, error)
}

var operations = map[string]operation{
	"new":      {nothing, firstByte(false)},
	"resumed":  {obtainTicket, firstByte(true)},
	"upload":   {connect, upload},
	"download": {connect, download},
	"page":     {nothing, page},
}

func measure(name string, path *path) (time.Duration, error) {
	operation, ok := operations[name]
	if !ok {
		return 0, fmt.Errorf("unknown operation %q", name)
	}
	client := newClient()
	defer client.CloseIdleConnections()
	if err := operation.prepare(client); err != nil {
		return 0, err
	}
	path.lossy.Store(true)
	defer path.lossy.Store(false)
	start := time.Now()
	end, err := operation.run(client)
	return end.Sub(start), err
}

func nothing(*http.Client) error { return nil }

func connect(client *http.Client) error {
	_, err := exchange(client, 0, 1)
	// Tickets and acknowledgements can follow the response.
	time.Sleep(2 * *roundTrip)
	return err
}

func obtainTicket(client *http.Client) error {
	err := connect(client)
	client.CloseIdleConnections()
	time.Sleep(2 * *roundTrip)
	return err
}

func firstByte(resumed bool) func(*http.Client) (time.Time, error) {
	return func(client *http.Client) (time.Time, error) {
		outcome, err := exchange(client, 0, documentSize)
		if err == nil && outcome.resumed != resumed {
			err = errors.New("the session was not resumed")
		}
		return outcome.firstByte, err
	}
}

func upload(client *http.Client) (time.Time, error) {
	_, err := exchange(client, *size, 1)
	return time.Now(), err
}

func download(client *http.Client) (time.Time, error) {
	_, err := exchange(client, 0, *size)
	return time.Now(), err
}

func page(client *http.Client) (time.Time, error) {
	if _, err := exchange(client, 0, documentSize); err != nil {
		return time.Time{}, err
	}
	var group sync.WaitGroup
	failures := make([]error, resources)
	for i := range resources {
		group.Go(func() { _, failures[i] = exchange(client, 0, resourceSizes[i%len(resourceSizes)]) })
	}
	group.Wait()
	return time.Now(), cmp.Or(failures...)
}
