package main

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/net/http2/hpack"
)

// The request and the response are those of the scenario `browser`, in bench/loadgen/src/browser.rs.
const browserPath = "/account/orders/2041?tab=details"

// browserFields are what Chrome sends, in its order, when the user follows a link. Host and Cookie make them 14.
var browserFields = [][2]string{
	{"sec-ch-ua", `"Chromium";v="142", "Google Chrome";v="142", "Not_A Brand";v="99"`},
	{"sec-ch-ua-mobile", "?0"},
	{"sec-ch-ua-platform", `"Windows"`},
	{"User-Agent", "Mozilla/5.0 (Windows NT 10.0; Win64; x64) AppleWebKit/537.36 (KHTML, like Gecko) " +
		"Chrome/142.0.0.0 Safari/537.36"},
	{"Accept", "text/html,application/xhtml+xml,application/xml;q=0.9,image/avif,image/webp,image/apng,*/*;q=0.8," +
		"application/signed-exchange;v=b3;q=0.7"},
	{"Sec-Fetch-Site", "same-origin"},
	{"Sec-Fetch-Mode", "navigate"},
	{"Sec-Fetch-User", "?1"},
	{"Sec-Fetch-Dest", "document"},
	{"Referer", "https://app.example.com/account/orders"},
	{"Accept-Encoding", "gzip, deflate, br, zstd"},
	{"Accept-Language", "en-US,en;q=0.9,de;q=0.8"},
}

// browserCookies have 550 bytes when they are joined.
var browserCookies = []string{
	"_ga=GA1.1.1843027561.1764930112",
	"_ga_7QK2M9XW4B=GS2.1.s1766912400$o14$g1$t1766912977$j41$l0$h0",
	"_fbp=fb.1.1764930113482.730915648201937465",
	"consent=necessary%2Cpreferences%2Cstatistics",
	"locale=en-US",
	"cart=7c9e6679-7425-40de-944b-e07fc1f90ae7",
	"csrftoken=Zk3vQ8mT1xLr6BhN0aYw5JcE9uDs2GpK",
	"session=" + strings.Repeat("q7Hn2VxK9bTz4LmW0cRy6PdJ", 11)[:255],
}

const browserResponseFields = "Server: b\r\n" +
	"Date: Mon, 28 Dec 2026 09:00:00 GMT\r\n" +
	"Content-Type: text/html; charset=utf-8\r\n" +
	"Cache-Control: private, max-age=0, must-revalidate\r\n" +
	"ETag: \"5f3a9c1e7b2d4086\"\r\n" +
	"Vary: Accept-Encoding, Cookie\r\n" +
	"X-Content-Type-Options: nosniff\r\n"

func browserHTTP1(g *gateway) (traffic, error) {
	head := fmt.Sprintf("GET %s HTTP/1.1\r\nHost: %s\r\n", browserPath, host)
	for _, field := range browserFields {
		head += field[0] + ": " + field[1] + "\r\n"
	}
	head += "Cookie: " + strings.Join(browserCookies, "; ") + "\r\n\r\n"
	client, err := newHTTP1(g, host)
	return func(count int) error {
		for range count {
			if err := client.send(head); err != nil {
				return err
			}
		}
		return nil
	}, err
}

// browserHTTP2 encodes as Chrome does: the first request adds each field and each cookie to the dynamic table, and the
// others refer to it. The path is a Huffman-coded literal every time.
func browserHTTP2(g *gateway) (traffic, error) {
	client, err := openHTTP2(g)
	if err != nil {
		return nil, err
	}
	var block bytes.Buffer
	encoder := hpack.NewEncoder(&block)
	add := func(name, value string) {
		_ = encoder.WriteField(hpack.HeaderField{Name: strings.ToLower(name), Value: value})
	}
	encode := func() []byte {
		block.Reset()
		add(":method", "GET")
		add(":authority", host)
		add(":scheme", "https")
		coded := hpack.AppendHuffmanString(nil, browserPath)
		block.Write(append([]byte{0x04, 0x80 | byte(len(coded))}, coded...))
		for _, field := range browserFields {
			add(field[0], field[1])
		}
		for _, cookie := range browserCookies {
			add("cookie", cookie)
		}
		return slices.Clone(block.Bytes())
	}
	first := encode()
	return client.repeat(encode()), client.round(1, first)
}
