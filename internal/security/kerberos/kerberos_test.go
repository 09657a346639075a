package kerberos

import (
	"bytes"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/jcmturner/gokrb5/v8/iana/etypeID"
	"github.com/jcmturner/gokrb5/v8/iana/nametype"
	"github.com/jcmturner/gokrb5/v8/keytab"
	"github.com/jcmturner/gokrb5/v8/messages"
	"github.com/jcmturner/gokrb5/v8/types"

	"ottla.dev/ottla/internal/sys/vfs"
)

// These tests issue their own tickets. TestKerberos in package compat uses a real KDC and clients.

const aes = etypeID.AES128_CTS_HMAC_SHA1_96

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func write(t *testing.T, fsys vfs.FS, name string, data []byte) {
	t.Helper()
	f, err := fsys.OpenFile(name, os.O_CREATE|os.O_RDWR, 0o600)
	check(t, err)
	_, err = f.WriteAt(data, 0)
	check(t, errors.Join(err, f.Close()))
}

// realm is a service's keytab and configuration.
type realm struct {
	cfg  Config
	keys *keytab.Keytab
}

func newRealm(t *testing.T) *realm {
	r := &realm{keys: keytab.New(), cfg: Config{
		FS: vfs.NewMem(), System: map[string]string{"java.security.krb5.conf": "/krb5.conf"},
		Options: map[string]string{"keyTab": "/keytab", "principal": "kafka/host"},
	}}
	for _, name := range []string{"kafka/host", "http/host"} {
		check(t, r.keys.AddEntry(name, "HOME", name, time.Unix(1, 0), 1, aes))
	}
	data, err := r.keys.Marshal()
	check(t, err)
	write(t, r.cfg.FS, "/keytab", data)
	write(t, r.cfg.FS, "/krb5.conf", []byte("include /more\n[libdefaults]\n dns_canonicalize_hostname = fallback\n"))
	write(t, r.cfg.FS, "/more", []byte("[libdefaults]\n default_realm = HOME\n"))
	return r
}

func (r *realm) acceptor(t *testing.T) *Acceptor {
	a, err := NewAcceptor(r.cfg, []string{"DEFAULT"}, new(ReplayCache))
	check(t, err)
	return a
}

// client returns a client with a ticket for alice in a realm, which ends after left.
func (r *realm) client(t *testing.T, from, service string, left time.Duration) *Client {
	alice := types.NewPrincipalName(nametype.KRB_NT_PRINCIPAL, "alice")
	start := time.Now().UTC().Add(-2 * time.Hour)
	issued, key, err := messages.NewTicket(alice, from, types.NewPrincipalName(nametype.KRB_NT_PRINCIPAL, service),
		"HOME", types.NewKrbFlags(), r.keys, aes, 1, start, start, time.Now().UTC().Add(left), start)
	check(t, err)
	return &Client{ticket: &ticket{Ticket: issued, key: key, client: alice, realm: from}}
}

// authenticate runs an exchange. change, if not nil, may alter the client's nth message.
func authenticate(c *Client, s *Server, change func(n int, msg []byte) []byte) (user string, err error) {
	var challenge []byte
	for n := 0; ; n++ {
		msg, done, err := c.Next(challenge)
		if done || err != nil {
			return user, err
		}
		if change != nil {
			msg = change(n, msg)
		}
		if challenge, user, err = s.Accept(msg); err != nil {
			return user, err
		}
	}
}

func TestOnlyAValidTicketAuthenticates(t *testing.T) {
	r := newRealm(t)
	a := r.acceptor(t)
	var sent [][]byte
	user, err := authenticate(r.client(t, "HOME", "kafka/host", time.Hour), a.Begin(), func(_ int, msg []byte) []byte {
		sent = append(sent, msg)
		return msg
	})
	if user != "alice" || err != nil {
		t.Fatalf("got %q, %v", user, err)
	}
	claimsHome := r.client(t, "ELSEWHERE", "kafka/host", time.Hour)
	claimsHome.ticket.realm = "HOME"
	valid := func() *Client { return r.client(t, "HOME", "kafka/host", time.Hour) }
	instead := func(at int, other []byte) func(int, []byte) []byte {
		return func(n int, msg []byte) []byte {
			if n == at {
				return other
			}
			return msg
		}
	}
	for name, c := range map[string]struct {
		client *Client
		change func(int, []byte) []byte
		want   string
	}{
		"another realm": {
			r.client(t, "ELSEWHERE", "kafka/host", time.Hour),
			nil,
			"no rule of sasl.kerberos.principal.to.local.rules applies to alice@ELSEWHERE",
		},
		"a claimed realm": {claimsHome, nil, "name different clients"},
		"another service": {
			r.client(t, "HOME", "http/host", time.Hour), nil, "cannot decrypt a ticket for http/host@HOME",
		},
		"an expired ticket": {r.client(t, "HOME", "kafka/host", -time.Hour), nil, "expired"},
		"a replay":          {valid(), instead(0, sent[0]), "replay"},
		"a replay to another name": {
			valid(), instead(0, bytes.Replace(sent[0], []byte("kafka"), []byte("other"), 1)), "replay",
		},
		"another session's answer": {valid(), instead(2, sent[2]), "invalid wrap token"},
	} {
		if user, err := authenticate(c.client, a.Begin(), c.change); user != "" || err == nil ||
			!strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %q, %v; want %q", name, user, err, c.want)
		}
	}
	for i := range sent[0] {
		if _, _, err := a.Begin().Accept(sent[0][:i]); err == nil {
			t.Errorf("a token truncated to %d bytes is accepted", i)
		}
	}
	long := valid()
	long.ticket.Realm = strings.Repeat("R", 10000)
	long.ticket.EncPart.Cipher = make([]byte, 100)
	if _, err := authenticate(long, a.Begin(), nil); err == nil || len(err.Error()) > 1000 {
		t.Errorf("a long unauthenticated name is not shortened for the log: %.100v", err)
	}
	short := valid()
	short.ticket.EncPart.Cipher = []byte{1}
	if _, err := authenticate(short, a.Begin(), nil); err == nil {
		t.Error("a ticket of one byte is accepted")
	}
}

func TestKeytabErrorsNameThePrincipalsAndNoKeys(t *testing.T) {
	r := newRealm(t)
	r.cfg.Options["principal"] = "kafka/other@HOME"
	_, err := NewAcceptor(r.cfg, nil, nil)
	if err == nil ||
		!strings.Contains(err.Error(), "no AES key for kafka/other@HOME; it has AES keys for [kafka/host@HOME") {
		t.Error(err)
	}
	write(t, r.cfg.FS, "/keytab", []byte("\x05\x02\x00\x00\x10\x00hunter2"))
	if _, err := NewInitiator(r.cfg); err == nil || err.Error() != "/keytab is not a valid keytab" {
		t.Error(err)
	}
}

func TestPrincipalToLocalRules(t *testing.T) {
	rules, err := parseRules([]string{
		"RULE:[1:$1@$0](.*@AD)s/@.*///L",
		`RULE:[2:$1-$2](app-.*)s/\./_/g`,
		"RULE:[2:$1](a+)s/(a)/$1x//U",
		"RULE:[1:$1@$0](.*@FULL)",
		"DEFAULT",
	})
	check(t, err)
	for principal, want := range map[string]string{
		"Ann@AD": "ann", "app/a.b.c@X": "app-a_b_c", "aa/h@X": "AXA", "kafka/h@HOME": "kafka", "bob@HOME": "bob",
		"bob@X": "", "bob@FULL": "", "a/b/c@HOME": "",
	} {
		name, from, _ := strings.Cut(principal, "@")
		if got, err := shortName(
			rules, "HOME", strings.Split(name, "/"), from,
		); got != want || (err != nil) != (want == "") {
			t.Errorf("%s: got %q, %v; want %q", principal, got, err, want)
		}
	}
	for _, text := range []string{"default", "RULE:[1:$2]", "RULE:[1:$1]([)", "RULE:[1:$1]x"} {
		if _, err := parseRules([]string{text}); err == nil {
			t.Errorf("%s is accepted", text)
		}
	}
}
