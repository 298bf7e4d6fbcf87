package main

import (
	"crypto/ed25519"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"time"
)

// loginSite completes the Ingress of `site` with a login at the issuer.
const loginSite = `  annotations:
    portcullis.dev/oidc-issuer: %s
    portcullis.dev/oidc-secret: login
    portcullis.dev/oidc-allow: email_domain = example.com, groups = staff
---
apiVersion: v1
kind: Secret
metadata: {name: login, namespace: default}
stringData: {client-id: app, client-secret: secret, cookie-secret: a-secret-of-at-least-32-characters}
`

// startProvider serves an OpenID Connect provider that takes the authorization code for the nonce.
func startProvider() (*httptest.Server, error) {
	public, private, err := ed25519.GenerateKey(nil)
	if err != nil {
		return nil, err
	}
	encode := base64.RawURLEncoding.EncodeToString
	type object = map[string]any
	return httptest.NewServer(http.HandlerFunc(func(response http.ResponseWriter, request *http.Request) {
		issuer := "http://" + request.Host
		document := object{
			"issuer": issuer, "jwks_uri": issuer + "/keys",
			"authorization_endpoint": issuer + "/auth", "token_endpoint": issuer + "/token",
		}
		switch request.URL.Path {
		case "/keys":
			document = object{"keys": []object{{"kty": "OKP", "crv": "Ed25519", "kid": "1", "x": encode(public)}}}
		case "/token":
			claims, _ := json.Marshal(object{
				"iss": issuer, "aud": "app", "exp": time.Now().Add(time.Hour).Unix(), "nonce": request.FormValue("code"),
				"sub": "5c1b4e0e-8f0a-4d57-9a3e-2f6d7c8b9a10", "preferred_username": "ann",
				"email": "ann@example.com", "email_verified": true, "groups": []string{"staff"},
			})
			signed := encode([]byte(`{"alg":"EdDSA","kid":"1"}`)) + "." + encode(claims)
			document = object{"id_token": signed + "." + encode(ed25519.Sign(private, []byte(signed)))}
		}
		_ = json.NewEncoder(response).Encode(document)
	})), nil
}

// logIn returns the header line with the cookie of a session.
func logIn(g *gateway) (string, error) {
	browser, err := newHTTP1(g, host)
	if err != nil {
		return "", err
	}
	page, flow, err := browser.redirect(path, "Accept: text/html\r\n")
	if err != nil {
		return "", err
	}
	query := url.Values{"code": {page.Query().Get("nonce")}, "state": {page.Query().Get("state")}}
	_, session, err := browser.redirect("/.portcullis/callback?"+query.Encode(), flow)
	return session, err
}

// redirect returns the location of the response, and the header line that sends its cookie back.
func (c *http1) redirect(target, fields string) (*url.URL, string, error) {
	if _, err := fmt.Fprintf(c.connection, "GET %s HTTP/1.1\r\nHost: %s\r\n%s\r\n", target, host, fields); err != nil {
		return nil, "", err
	}
	response, err := http.ReadResponse(c.reader, nil)
	if err != nil {
		return nil, "", err
	}
	text, _ := io.ReadAll(response.Body)
	location, err := response.Location()
	if err != nil {
		return nil, "", fmt.Errorf("login: %w: %s", err, text)
	}
	cookie, _, _ := strings.Cut(response.Header.Get("Set-Cookie"), ";")
	return location, "Cookie: " + cookie + "\r\n", nil
}
