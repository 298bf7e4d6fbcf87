package main

import (
	"crypto"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"net"
	"net/http"
	"time"
)

const tokenHost = "api.example.com"

// issuer serves its key set, and has signed one token.
type issuer struct {
	url   string
	token string
}

func startIssuer() (*issuer, error) {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		return nil, err
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	encode := base64.RawURLEncoding.EncodeToString
	go http.Serve(listener, http.HandlerFunc(func(response http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(response, `{"keys":[{"kty":"RSA","kid":"1","n":%q,"e":"AQAB"}]}`, encode(key.N.Bytes()))
	}))
	url := "http://" + listener.Addr().String()
	claims := fmt.Appendf(nil, `{"iss":%q,"aud":"api","sub":"f81d4fae-7dec-11d0-a765-00a0c91e6bf6","scope":"openid read","exp":%d}`,
		url, time.Now().Add(24*time.Hour).Unix())
	signed := encode([]byte(`{"alg":"RS256","kid":"1"}`)) + "." + encode(claims)
	digest := sha256.Sum256([]byte(signed))
	signature, err := rsa.SignPKCS1v15(rand.Reader, key, crypto.SHA256, digest[:])
	return &issuer{url, signed + "." + encode(signature)}, err
}

func (i *issuer) ingress() string {
	return fmt.Sprintf(`---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: api
  namespace: default
  annotations:
    portcullis.dev/jwt-issuer: %[1]s
    portcullis.dev/jwt-jwks-url: %[1]s/keys
    portcullis.dev/jwt-audiences: api
    portcullis.dev/jwt-required-claims: scope = read
    portcullis.dev/jwt-claim-headers: "X-User: sub"
spec:
  rules:
  - host: %[2]s
    http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: app, port: {number: 80}}}}]}
`, i.url, tokenHost)
}
