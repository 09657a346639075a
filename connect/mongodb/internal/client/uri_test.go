package client

import (
	"strings"
	"testing"
)

// These tests only parse; nothing is resolved or contacted.
func TestRejectedConnectionStrings(t *testing.T) {
	const base = "mongodb://u:pw4@db.invalid/?"
	for text, want := range map[string]string{
		"http://u:pw4@db.invalid":                         "must start with",
		"mongodb://u:pw4/x@db.invalid":                    "percent-encoded",
		"mongodb://u:12/pw4@db.invalid":                   "percent-encoded",
		"mongodb://u:1?pw4@db.invalid/?w=1":               "NAME=VALUE",
		"mongodb://u:pw4%zz@db.invalid":                   "percent-encoded",
		"mongodb://%2Fnowhere%2Fdb.sock":                  "not Unix sockets",
		base + "authMechanism=MONGODB-AWS":                "credentials of the worker",
		base + "w=1;AUTHMECHANISM=mongodb%2Doidc":         "credentials of the worker",
		base + "auth%4Dechanism=MONGODB-AWS":              "NAME=VALUE",
		base + "authMechanismProperties=ENVIRONMENT:test": "authMechanismProperties is not supported",
		base + "sslCertificateAuthorityFile=/nowhere":     "is not supported",
		base + "proxyHost=proxy.invalid":                  "proxyHost is not supported",
		base + "tlsAllowInvalidCertificates=true":         "is not supported",
		base + "tls=true&ssl=false":                       "either true or false",
		base + "w=0":                                      "acknowledgement",
	} {
		err := CheckURI(text)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "pw4") {
			t.Errorf("%s: got the error %v, want one with %q and no password", text, err, want)
		}
	}
}

func TestDriverSeesNoFilesAndNoInjectedOptions(t *testing.T) {
	u, err := ParseURI(
		"mongodb://u:p@b.invalid:2,a.invalid:1/db?tlsCAFile=/ca.pem&appName=x%26tlsCAFile%3D/y;w=majority")
	if err != nil {
		t.Fatal(err)
	}
	const want = "mongodb://u:p@b.invalid:2,a.invalid:1/db?appname=x%26tlsCAFile%3D%2Fy&w=majority"
	if got := u.forDriver(); got != want || !u.usesTLS(false) || u.Servers() != "mongodb://a.invalid:1,b.invalid:2" {
		t.Errorf("got %s for %s, want %s with TLS", got, u.Servers(), want)
	}
}

func TestCheckAddress(t *testing.T) {
	for address, allowed := range map[string]bool{
		"192.0.2.1:1":            true,
		"[2001:db8::1]:1":        true,
		"169.254.0.1:1":          false,
		"[::ffff:169.254.0.1]:1": false,
		"[fe80::1%eth9]:1":       false,
		"/nowhere/db.sock":       false,
	} {
		if err := checkAddress("tcp", address); (err == nil) != allowed {
			t.Errorf("%s: got the error %v, want allowed = %t", address, err, allowed)
		}
	}
}
