package restclient

import (
	"bytes"
	"errors"
	"net/http"
	"strings"
)

// ErrExpectsHTTPS means that a request to an http:// URL has reached a port with TLS. The server has not processed it.
var ErrExpectsHTTPS = errors.New("the server expects HTTPS, but its URL starts with http://")

// rejectsPlainHTTP recognizes the pages with which Go's server and nginx respond to HTTP on a port with TLS.
func rejectsPlainHTTP(status int, body []byte) bool {
	isFromGo := bytes.HasPrefix(body, []byte("Client sent an HTTP request to an HTTPS server"))
	isFromNginx := bytes.Contains(body, []byte("<title>400 The plain HTTP request was sent to HTTPS port"))
	return status == http.StatusBadRequest && (isFromGo || isFromNginx)
}

// isTLSAlert recognizes the TLS alert record with which a Java server responds to HTTP on a port with TLS. Package
// net/http has no type for that error, and quotes the bytes.
func isTLSAlert(err error) bool {
	return err != nil && strings.Contains(err.Error(), `malformed HTTP response "\x15\x03`)
}
