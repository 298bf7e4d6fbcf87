// go-spiffe as a client of a bundle endpoint: spiffe URL ROOTS-FILE CHAIN-FILE. Fetches the bundle of cluster.local
// with both profiles, verifies the workload certificate with it, and prints its ID and the number of roots.
package main

import (
	"context"
	"crypto/x509"
	"fmt"
	"log"
	"os"

	"github.com/spiffe/go-spiffe/v2/bundle/x509bundle"
	"github.com/spiffe/go-spiffe/v2/federation"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	if len(os.Args) != 4 {
		log.Fatal("usage: spiffe URL ROOTS-FILE CHAIN-FILE")
	}
	endpoint := spiffeid.RequireFromString("spiffe://cluster.local/portcullis/bundle-endpoint")
	domain := endpoint.TrustDomain()
	roots := must(x509bundle.Load(domain, os.Args[2]))
	pool := x509.NewCertPool()
	for _, root := range roots.X509Authorities() {
		pool.AddCert(root)
	}
	ctx, url := context.Background(), os.Args[1]
	bundle := must(federation.FetchBundle(ctx, domain, url, federation.WithSPIFFEAuth(roots, endpoint)))
	web := must(federation.FetchBundle(ctx, domain, url, federation.WithWebPKIRoots(pool)))
	_, hasSequence := bundle.SequenceNumber()
	_, hasHint := bundle.RefreshHint()
	if !hasSequence || !hasHint || !bundle.Equal(web) {
		log.Fatalf("sequence: %t, refresh hint: %t, equal: %t", hasSequence, hasHint, bundle.Equal(web))
	}
	// A bundle is the library's only reader of PEM that requires no key.
	chain := must(x509bundle.Load(domain, os.Args[3])).X509Authorities()
	id, _, err := x509svid.Verify(chain, bundle)
	fmt.Println(must(id, err), len(bundle.X509Authorities()))
}
