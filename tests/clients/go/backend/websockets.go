package main

import (
	"context"
	"fmt"
	"net/http"
	"path"
	"sync"

	"github.com/coder/websocket"
)

// The close codes that clients sent, as a channel for each name of a socket.
var closeCodes sync.Map

func closeCode(name string) chan websocket.StatusCode {
	codes, _ := closeCodes.LoadOrStore(name, make(chan websocket.StatusCode, 1))
	return codes.(chan websocket.StatusCode)
}

func websocketPage(w http.ResponseWriter, _ *http.Request) {
	fmt.Fprint(w, `<!doctype html><title>Test</title><link rel="icon" href="data:,">
<script type="module" src="/js/websockets.js"></script>
`)
}

// socket echoes messages, unless the last segment of the path selects another behavior.
func socket(w http.ResponseWriter, r *http.Request) {
	name := path.Base(r.URL.Path)
	switch name {
	case "refuse":
		http.Error(w, "not for you", http.StatusForbidden)
		return
	case "page":
		fmt.Fprint(w, "no WebSocket")
		return
	}
	connection, err := websocket.Accept(w, r, &websocket.AcceptOptions{
		Subprotocols:    []string{"chat"},
		OriginPatterns:  []string{"localhost:*"},
		CompressionMode: websocket.CompressionNoContextTakeover,
	})
	if err != nil {
		return
	}
	defer connection.CloseNow()
	connection.SetReadLimit(-1)
	for {
		kind, message, err := connection.Read(context.Background())
		if err != nil {
			select {
			case closeCode(name) <- websocket.CloseStatus(err):
			default:
			}
			return
		}
		if name == "abort" || connection.Write(context.Background(), kind, message) != nil {
			return
		}
		if name == "close" {
			_ = connection.Close(4001, "done")
			return
		}
	}
}

// closed waits for the end of a socket, and answers with the close code of its client, or -1 without one.
func closed(w http.ResponseWriter, r *http.Request) {
	select {
	case code := <-closeCode(r.PathValue("name")):
		fmt.Fprint(w, int(code))
	case <-r.Context().Done():
	}
}
