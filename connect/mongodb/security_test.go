package mongodb

import (
	"crypto/x509/pkix"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/testbed/mongobed"
)

// noFiles is a worker that allows no path.
type noFiles struct{ connect.Host }

func (noFiles) Path(string) (string, error) { return "", errors.New("the path is not allowed") }

func TestTLSAndPrivileges(t *testing.T) {
	testbed.Require(t)
	d := &database{T: t, name: "shop"}
	file := func(name string, content []byte, err error) string {
		d.check(err)
		path := filepath.Join(t.TempDir(), name)
		d.check(os.WriteFile(path, content, 0o600))
		return path
	}
	ca, err := cert.NewCA("test", time.Now(), time.Hour)
	d.check(err)
	other, err := cert.NewCA("other", time.Now(), time.Hour)
	otherFile := file("other.pem", other.CertificatePEM(), err)
	caFile := file("ca.pem", ca.CertificatePEM(), nil)
	pem, err := ca.Issue(pkix.Name{CommonName: "server"}, []string{"server.invalid"}, time.Now(), time.Hour)
	d.server = mongobed.Start(t, 1, "--keyFile="+file("members", []byte("membersecret"), nil),
		"--tlsMode=allowTLS", "--tlsCertificateKeyFile="+file("server.pem", pem, err),
		"--tlsCAFile="+caFile, "--tlsAllowConnectionsWithoutCertificates")
	// The first user may be created without authentication.
	root := d.parse("{createUser: 'root', pwd: 'root', roles: ['root']}")
	d.check(d.server.Client.Database("admin").RunCommand(t.Context(), root).Err())
	d.server.Client = d.server.Connect("mongodb://root:root@" + d.server.Addrs[0])
	user := d.parse("{createUser: 'reader', pwd: 'p@ss/word', roles: [{role: 'read', db: 'shop'}]}")
	d.check(d.server.Client.Database("admin").RunCommand(t.Context(), user).Err())

	uri := "mongodb://reader:p%40ss%2Fword@" + d.server.Addrs[0] + "/?serverSelectionTimeoutMS=5000"
	const anyHost = "&tlsInsecure=true"
	c := connector(captureClass)
	for name, test := range map[string]struct {
		uri    string
		config properties
		want   string
	}{
		"plain": {uri: uri},
		"TLS":   {uri: uri + anyHost + "&tlsCAFile=" + caFile},
		"properties": {
			uri:    d.server.URI,
			config: properties{"mongodb.user": "reader", "mongodb.password": "p@ss/word"},
		},
		"another host":     {uri: uri + "&tlsCAFile=" + caFile, want: "x509"},
		"another CA":       {uri: uri + anyHost + "&tlsCAFile=" + otherFile, want: "x509"},
		"TLS as property":  {uri: uri, config: properties{"mongodb.ssl.enabled": "true"}, want: "x509"},
		"wrong password":   {uri: strings.Replace(uri, "word", "word2", 1), want: "AuthenticationFailed"},
		"whole deployment": {uri: uri, config: properties{"capture.scope": "deployment"}, want: "readAnyDatabase"},
		"forbidden file":   {uri: uri + "&tlsCAFile=" + caFile, want: "not allowed"},
	} {
		t.Run(name, func(t *testing.T) {
			scope := properties{
				"capture.scope": "database", "capture.target": "shop", "mongodb.connection.string": test.uri,
			}
			env := connecttest.Env(t, c.Config, d.captureConfig(scope, test.config))
			if name == "forbidden file" {
				env.Host = noFiles{env.Host}
			}
			err := connect.Errors(c.Validate(t.Context(), env))
			if test.want != "" {
				wantError(t, err, test.want)
			}
			if err != nil && (test.want == "" || strings.Contains(err.Error(), "word")) {
				t.Errorf("got the error %v", err)
			}
		})
	}

	// The role read is enough for a snapshot, and for a restart, which cannot check the oplog.
	config := d.captureConfig(properties{
		"mongodb.connection.string": uri,
		"capture.scope":             "database",
		"capture.target":            "shop",
		"snapshot.mode":             "initial_only",
	})
	d.insert("orders", "{_id: 1}")
	source := d.start(captureClass, config, nil)
	d.expect(source, `orders 1 r {"_id": 1} last`)
	_, err = source.Wait()
	d.check(err)
	_, err = d.start(captureClass, config, source.Offsets()).Wait()
	d.check(err)
}
