package host

import (
	"context"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/sql/runner"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// securedNode has the topic t with one record, and the users alice and "b,ob=", whose password is "secret".
type securedNode struct {
	*consoleNode
	admin *kadm.Client
}

const otherUser = "b,ob=" // SCRAM escapes both signs

func startSecuredNode(t *testing.T) securedNode {
	runnerFile := filepath.Join(t.TempDir(), "runner.properties")
	noError(t, os.WriteFile(runnerFile, []byte("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\n"+
		`sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="r" password="p";`),
		0o600))
	n := securedNode{consoleNode: startConsoleNode(t, map[string]string{
		"listeners": fmt.Sprintf("PLAINTEXT://%s,SASL_PLAINTEXT://%s,CONTROLLER://%s",
			testbed.FreeAddr(t), testbed.FreeAddr(t), testbed.FreeAddr(t)),
		"listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
		"sasl.enabled.mechanisms":        "SCRAM-SHA-512,SCRAM-SHA-256",
		"authorizer.class.name":          "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"super.users":                    "User:ANONYMOUS",
		"ottla.sql.config":               runnerFile,
		"ottla.sql.listener":             ":0",
	})}
	client, err := kgo.NewClient(kgo.SeedBrokers(n.Addr("PLAINTEXT")))
	noError(t, err)
	t.Cleanup(client.Close)
	n.admin = kadm.NewClient(client)
	for _, user := range []string{"alice", otherUser} {
		_, err = n.admin.AlterUserSCRAMs(t.Context(), nil, []kadm.UpsertSCRAM{
			{User: user, Mechanism: kadm.ScramSha256, Iterations: 4096, Password: "secret"},
		})
		noError(t, err)
	}
	_, err = n.admin.CreateTopic(t.Context(), 1, 1, nil, "t")
	noError(t, err)
	noError(t, client.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: []byte(`{"n":7}`)}).FirstErr())
	return n
}

// listen starts the listener as the node would, and returns its address.
func (n securedNode) listen(more Properties) string {
	props, err := SQLKind().embeddedProperties(n.host)
	noError(n.t, err)
	maps.Copy(props, more)
	launch := Launch{node: &n.host, Log: n.host.Log}
	l, err := listenSQL(n.t.Context(), props, launch, runner.Config{StateDir: n.t.TempDir()})
	noError(n.t, err)
	n.t.Cleanup(func() { noError(n.t, l.close()) })
	return l.server.Addr().String()
}

func logInSQL(t *testing.T, addr, user, password, sslMode string) (*pgx.Conn, error) {
	cfg, err := pgx.ParseConfig("postgres://" + addr + "/ottla?sslmode=" + sslMode)
	noError(t, err)
	cfg.User = user
	cfg.Password = password
	conn, err := pgx.ConnectConfig(t.Context(), cfg)
	if err == nil {
		t.Cleanup(func() { conn.Close(context.Background()) })
	}
	return conn, err
}

// awaitRead waits until a prepared query of the topic fails with a code or, for "", returns its row.
func awaitRead(t *testing.T, conn *pgx.Conn, want sqlstate.Code) {
	t.Helper()
	wait.For(t, "the result "+string(want), func() error {
		var n int
		err := conn.QueryRow(t.Context(), "SELECT n FROM t").Scan(&n)
		if sqlstate.Of(err) != want || want == "" && n != 7 {
			return fmt.Errorf("got %d, %v", n, err)
		}
		return nil
	})
}

func TestSQLListenerUsesTheACLsOfEachUser(t *testing.T) {
	n := startSecuredNode(t)
	addr := n.listen(nil)
	if !strings.HasPrefix(addr, "127.0.0.1:") {
		t.Errorf("without a host, the listener is at %s", addr)
	}
	for _, user := range []string{"alice", "nobody"} {
		if _, err := logInSQL(t, addr, user, "wrong", "disable"); sqlstate.Of(err) != sqlstate.InvalidPassword {
			t.Errorf("%s with a wrong password: %v", user, err)
		}
	}
	read := kadm.NewACLs().Topics("t").Allow("User:" + otherUser).AllowHosts("*").Operations(kadm.OpRead).
		ResourcePatternType(kadm.ACLPatternLiteral)
	describe := kadm.NewACLs().Topics("t").Allow("User:*").AllowHosts("*").Operations(kadm.OpDescribe).
		ResourcePatternType(kadm.ACLPatternLiteral)
	for _, acl := range []*kadm.ACLBuilder{describe, read} {
		_, err := n.admin.CreateACLs(t.Context(), acl)
		noError(t, err)
	}
	reader, err := logInSQL(t, addr, otherUser, "secret", "disable")
	noError(t, err)
	alice, err := logInSQL(t, addr, "alice", "secret", "disable")
	noError(t, err)
	awaitRead(t, reader, "")
	awaitRead(t, alice, sqlstate.InsufficientPrivilege) // although the other user has sampled the topic

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	changes, err := reader.Query(ctx, "SUBSCRIBE t")
	noError(t, err)
	changes.Next()

	_, err = n.admin.DeleteACLs(t.Context(), read)
	noError(t, err)
	if changes.Next() || sqlstate.Of(changes.Err()) != sqlstate.InsufficientPrivilege {
		t.Fatalf("without Read, the subscription has the error %v", changes.Err())
	}
	awaitRead(t, reader, sqlstate.InsufficientPrivilege)
}

func TestSQLListenerAppliesACLsToTheAddressOfTheClient(t *testing.T) {
	n := startSecuredNode(t)
	addr := n.listen(nil)
	earlier, err := logInSQL(t, addr, "alice", "secret", "disable")
	noError(t, err)
	const clientHost = "127.0.0.2"
	acl := kadm.NewACLs().Topics("t").Allow("User:alice").AllowHosts(clientHost).Operations(kadm.OpRead).
		ResourcePatternType(kadm.ACLPatternLiteral)
	_, err = n.admin.CreateACLs(t.Context(), acl)
	noError(t, err)
	wait.For(t, "the ACL", func() error {
		if !n.HasHostACLs(model.Principal{Type: model.UserPrincipal, Name: "alice"}) {
			return errors.New("not applied")
		}
		return nil
	})

	awaitRead(t, earlier, sqlstate.AdminShutdown) // its session has the address of the node

	cfg, err := pgx.ParseConfig("postgres://alice:secret@" + addr + "/ottla?sslmode=disable")
	noError(t, err)
	cfg.DialFunc = (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(clientHost)}}).DialContext
	allowed, err := pgx.ConnectConfig(t.Context(), cfg)
	noError(t, err)
	defer allowed.Close(t.Context())
	awaitRead(t, allowed, "")

	elsewhere, err := logInSQL(t, addr, "alice", "secret", "disable")
	noError(t, err)
	awaitRead(t, elsewhere, sqlstate.UndefinedTable)
}

func TestSQLListenerTakesPasswordsOnlyOverTLS(t *testing.T) {
	n := startSecuredNode(t)
	ca, err := cert.NewCA("test", time.Now(), time.Hour)
	noError(t, err)
	pem, err := ca.Issue(pkix.Name{CommonName: "server"}, []string{"127.0.0.1"}, time.Now(), time.Hour)
	noError(t, err)
	keystore := filepath.Join(t.TempDir(), "server.pem")
	noError(t, os.WriteFile(keystore, pem, 0o600))
	addr := n.listen(Properties{
		"ottla.sql.listener.authentication":        "password",
		"ottla.sql.listener.ssl.keystore.location": keystore,
		"ottla.sql.listener.ssl.keystore.type":     "PEM",
	})
	if _, err := logInSQL(t, addr, "alice", "secret", "disable"); sqlstate.Of(err) != sqlstate.InvalidAuthorization {
		t.Errorf("without TLS: %v", err)
	}
	conn, err := logInSQL(t, addr, "alice", "secret", "require")
	noError(t, err)
	awaitRead(t, conn, sqlstate.UndefinedTable)
	// The session of the first connection must not let this one in.
	if _, err := logInSQL(t, addr, "alice", "wrong", "require"); sqlstate.Of(err) != sqlstate.InvalidPassword {
		t.Errorf("with a wrong password: %v", err)
	}
}

func TestSQLListenerNeverLendsTheCredentialsOfTheRunner(t *testing.T) {
	for want, props := range map[string]Properties{
		"passwords are accepted only over TLS": {"security.protocol": "SASL_PLAINTEXT"},
		"checked on a SASL listener":           {"security.protocol": "SSL", "ssl.keystore.location": "runner.p12"},
		"expected scram-sha-256 or password":   {"ottla.sql.listener.authentication": "none"},
		"SCRAM needs a node": {
			"security.protocol":                 "SASL_PLAINTEXT",
			"ottla.sql.listener.authentication": "scram-sha-256",
		},
	} {
		props["bootstrap.servers"] = "127.0.0.1:1" // never dialed
		if _, err := sqlListenerConfig(props, Launch{}, nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v: got %v, want %q", props, err, want)
		}
	}
}
