package main

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"
)

// A million JSON documents, one a line, 39 MB in all.
var content = func() []byte {
	var text bytes.Buffer
	for number := range 1_000_000 {
		fmt.Fprintf(&text, `{"id":"%08d","text":"portcullis!"}`+"\n", number)
	}
	return text.Bytes()
}()

func newSite(steady *steady, scripts fs.FS) http.Handler {
	site := http.NewServeMux()
	site.HandleFunc("GET /download", download)
	site.HandleFunc("POST /upload", upload)
	site.HandleFunc("GET /events", events)
	site.HandleFunc("GET /wait", wait)
	site.HandleFunc("GET /cookies", cookies)
	site.HandleFunc("POST /unauthorized", unauthorized)
	site.Handle("GET /steady", steady)
	site.HandleFunc("GET /resource/{name}", resource)
	site.HandleFunc("GET /page", page)
	site.HandleFunc("GET /websockets", websocketPage)
	site.HandleFunc("GET /socket/", socket)
	site.HandleFunc("GET /closed/{name}", closed)
	site.Handle("GET /js/", http.StripPrefix("/js/", http.FileServerFS(scripts)))
	site.HandleFunc("POST /report", report)
	// The same service for connections that the backend closes after a second.
	site.HandleFunc("POST /impatient", upload)
	return site
}

// number returns a parameter of the query, or `otherwise` if it is missing.
func number(r *http.Request, name string, otherwise int) int {
	value, err := strconv.Atoi(r.FormValue(name))
	if err != nil {
		return otherwise
	}
	return value
}

// download sends the first `size` bytes of the content, in `pieces` with a `pause` in milliseconds after each.
func download(w http.ResponseWriter, r *http.Request) {
	size, pieces, pause := number(r, "size", len(content)), number(r, "pieces", 1), number(r, "pause", 0)
	body := content[:min(size, len(content))]
	w.Header().Set("X-Sha256", fmt.Sprintf("%x", sha256.Sum256(body)))
	w.Header().Set("Content-Type", "application/x-ndjson")
	if !r.URL.Query().Has("chunked") {
		w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	}
	for piece := range pieces {
		if _, err := w.Write(body[len(body)*piece/pieces : len(body)*(piece+1)/pieces]); err != nil {
			return
		}
		if pause > 0 {
			_ = http.NewResponseController(w).Flush()
			time.Sleep(time.Duration(pause) * time.Millisecond)
		}
	}
}

// upload answers with the length and the hash of the request body.
func upload(w http.ResponseWriter, r *http.Request) {
	hash := sha256.New()
	length, err := io.Copy(hash, r.Body)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	fmt.Fprintf(w, "%d %x", length, hash.Sum(nil))
}

// events sends `count` Server-Sent Events with a `pause` in milliseconds before each.
func events(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "text/event-stream")
	w.Header().Set("Cache-Control", "no-cache")
	for event := range number(r, "count", 1) {
		time.Sleep(time.Duration(number(r, "pause", 0)) * time.Millisecond)
		fmt.Fprintf(w, "id: %d\ndata: event %d\n\n", event, event)
		_ = http.NewResponseController(w).Flush()
	}
}

// wait answers after `pause` milliseconds, as long polling and slow searches do.
func wait(w http.ResponseWriter, r *http.Request) {
	select {
	case <-time.After(time.Duration(number(r, "pause", 0)) * time.Millisecond):
		fmt.Fprint(w, "done")
	case <-r.Context().Done():
	}
}

// cookies answers with the number of cookies, and the length and the hash of the Cookie field.
func cookies(w http.ResponseWriter, r *http.Request) {
	field := strings.Join(r.Header.Values("Cookie"), "; ")
	fmt.Fprintf(w, "%d %d %x", len(strings.Split(field, "; ")), len(field), sha256.Sum256([]byte(field)))
}

// unauthorized answers before it has read anything of the body.
func unauthorized(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("WWW-Authenticate", `Basic realm="test"`)
	http.Error(w, "log in first", http.StatusUnauthorized)
}

// page has 300 resources, which a browser requests as soon as it reads their names.
func page(w http.ResponseWriter, _ *http.Request) {
	fmt.Fprint(w, `<!doctype html><title>Test</title><link rel="icon" href="data:,">
<script>
performance.setResourceTimingBufferSize(1000);
window.scripts = [];
window.arrived = (name) => window.scripts.push(name);
</script>
<script type="module" src="/js/page.js"></script>
`)
	for number := range 100 {
		fmt.Fprintf(w, `<link rel="stylesheet" href="/resource/%d.css">`, number)
		fmt.Fprintf(w, `<script src="/resource/%d.js"></script>`, number)
		fmt.Fprintf(w, `<img src="/resource/%d.svg" alt="">`+"\n", number)
	}
}

// resource is a part of a web page, of the type that its name ends with.
func resource(w http.ResponseWriter, r *http.Request) {
	name := r.PathValue("name")
	w.Header().Set("Cache-Control", "no-store")
	switch {
	case strings.HasSuffix(name, ".js"):
		w.Header().Set("Content-Type", "text/javascript")
		fmt.Fprintf(w, "arrived(%q);\n/* %s */", name, content[:2000])
	case strings.HasSuffix(name, ".css"):
		w.Header().Set("Content-Type", "text/css")
		fmt.Fprintf(w, "/* %s */", content[:2000])
	default:
		w.Header().Set("Content-Type", "image/svg+xml")
		fmt.Fprintf(w, `<svg xmlns="http://www.w3.org/2000/svg" width="9" height="9"><!-- %s --></svg>`, content[:2000])
	}
}

// report prints what failed in a web page: lines between "report" and an empty one.
func report(w http.ResponseWriter, r *http.Request) {
	text, err := io.ReadAll(r.Body)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	fmt.Printf("report\n%s\n\n", text)
}

// steady keeps clients at work while the gateway changes.
type steady struct {
	begin, end sync.Once
	stopped    chan struct{}
}

func newSteady() *steady {
	return &steady{stopped: make(chan struct{})}
}

func (s *steady) stop() {
	s.end.Do(func() { close(s.stopped) })
}

// answer is "stop" when clients have worked long enough.
func (s *steady) answer() string {
	s.begin.Do(func() { fmt.Println("steady") })
	select {
	case <-s.stopped:
		return "stop"
	default:
		return "go on"
	}
}

func (s *steady) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	fmt.Fprint(w, s.answer())
}
