package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"syscall"
	"time"
)

// crowd is a number of honest clients. None may lose anything if it fits the limit. Otherwise some may be turned away,
// but none that was let in.
type crowd struct {
	name    string
	clients int
	fits    bool
	// arrival is the time over which the clients start.
	arrival time.Duration
	run     func(g *gateway, end time.Time) error
}

const crowdTime = 20 * time.Second

var (
	errTurnedAway = errors.New("turned away")

	crowds = []crowd{
		{"downloads at 2 Mbit/s", 500, true, 5 * time.Second, download},
		{"WebSockets", 5000, true, 5 * time.Second, chat},
		{"clients that connect at once", 5000, true, 0, visit},
		{"too many downloads", 1500, false, 6 * time.Second, download},
	}
)

// gather returns the highest memory, and how many clients were turned away and how many thrown out.
func (c crowd) gather(g *gateway) (peak usage, turnedAway int, failures []error) {
	var clients sync.WaitGroup
	results, end := make([]error, c.clients), time.Now().Add(crowdTime)
	for number := range c.clients {
		clients.Go(func() {
			time.Sleep(c.arrival * time.Duration(number) / time.Duration(c.clients))
			results[number] = c.run(g, end)
		})
	}
	running, stop := context.WithCancel(context.Background())
	go func() { clients.Wait(); stop() }()
	for ; running.Err() == nil; time.Sleep(250 * time.Millisecond) {
		peak = higher(peak, g.memory())
	}
	for _, err := range results {
		if errors.Is(err, errTurnedAway) {
			turnedAway++
		} else if err != nil {
			failures = append(failures, err)
		}
	}
	return peak, turnedAway, failures
}

// farAway delays each flight of a client by a round trip.
type farAway struct{ net.Conn }

func (f farAway) Write(data []byte) (int, error) {
	time.Sleep(300 * time.Millisecond)
	return f.Conn.Write(data)
}

// open sends a request over TLS, with the segments of Ethernet and the buffer of a phone.
func open(g *gateway, head string, status int) (*tls.Conn, *bufio.Reader, *http.Response, error) {
	dialer := net.Dialer{Control: func(_, _ string, raw syscall.RawConn) error {
		return raw.Control(func(socket uintptr) {
			must(syscall.SetsockoptInt(int(socket), syscall.IPPROTO_TCP, syscall.TCP_MAXSEG, 1448))
			must(syscall.SetsockoptInt(int(socket), syscall.SOL_SOCKET, syscall.SO_RCVBUF, 64<<10))
		})
	}}
	plain, err := dialer.Dial("tcp", g.https)
	if err != nil {
		return nil, nil, nil, err
	}
	must(plain.SetDeadline(time.Now().Add(4 * crowdTime)))
	connection := tls.Client(farAway{plain}, &tls.Config{InsecureSkipVerify: true, ServerName: "slow.test"})
	reader := bufio.NewReader(connection)
	var response *http.Response
	if _, err = io.WriteString(connection, head+"Host: slow.test\r\n\r\n"); err == nil {
		response, err = http.ReadResponse(reader, nil)
	}
	if err == nil && response.StatusCode == http.StatusServiceUnavailable {
		err = errTurnedAway
	} else if err == nil && response.StatusCode != status {
		err = errors.New(response.Status)
	}
	if err != nil {
		plain.Close()
	}
	return connection, reader, response, err
}

func download(g *gateway, end time.Time) error {
	connection, _, response, err := open(g, "GET /page HTTP/1.1\r\n", http.StatusOK)
	if err != nil {
		return err
	}
	defer connection.NetConn().Close()
	for ; err == nil && time.Now().Before(end); time.Sleep(200 * time.Millisecond) {
		_, err = io.CopyN(io.Discard, response.Body, 50_000)
	}
	return err
}

func chat(g *gateway, end time.Time) error {
	head := "GET /chat HTTP/1.1\r\nConnection: upgrade\r\nUpgrade: websocket\r\n"
	connection, reader, _, err := open(g, head, http.StatusSwitchingProtocols)
	if err != nil {
		return err
	}
	defer connection.NetConn().Close()
	for err == nil && time.Now().Before(end) {
		time.Sleep(5 * time.Second)
		if _, err = fmt.Fprintln(connection, "hello"); err == nil {
			_, err = reader.ReadString('\n')
		}
	}
	return err
}

func visit(g *gateway, _ time.Time) error {
	connection, _, _, err := open(g, "GET / HTTP/1.1\r\n", http.StatusOK)
	if err == nil {
		time.Sleep(5 * time.Second)
		connection.NetConn().Close()
	}
	return err
}
