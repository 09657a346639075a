package compat_test

import (
	"bytes"
	"context"
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/security/token"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// newGuarded starts a broker with an authorizer, delegation tokens and a SASL listener, in addition
// to the listener for the tests themselves.
func newGuarded(t *testing.T, kind string) *peerBroker {
	t.Helper()
	b := newNode(t, kind, testbed.FreeAddr(t))
	login := testbed.FreeAddr(t)
	controller := testbed.FreeAddr(t)
	text := strings.Join([]string{
		"process.roles=broker,controller",
		"node.id=1",
		dynamicQuorum + controller,
		"controller.listener.names=CONTROLLER",
		"listeners=PLAINTEXT://" + b.Addr + ",LOGIN://" + login + ",CONTROLLER://" + controller,
		"listener.security.protocol.map=PLAINTEXT:PLAINTEXT,LOGIN:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
		"inter.broker.listener.name=PLAINTEXT",
		"sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256",
		`listener.name.login.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required ` +
			`user_admin="admin-secret" user_alice="wonder";`,
		`listener.name.login.scram-sha-256.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;`,
		"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"super.users=User:admin;User:ANONYMOUS",
		"delegation.token.secret.key=s3cret", "log.dirs=" + b.Data, quickIdle,
	}, "\n") + "\n"
	b.configure(t, text)
	if kind == "kafka" {
		formatKafka(t, b, "--standalone")
	}
	b.start(t)
	p, err := newPeer(b)
	if err != nil {
		t.Fatalf("%s: %v", kind, err)
	}
	p.listeners["login"] = login
	return p
}

var (
	hmacText = regexp.MustCompile(`[A-Za-z0-9+/]{86}==`)
	anyTime  = regexp.MustCompile(`\d{4}-\d\d-\d\dT\d\d:\d\d`)
	anyID    = regexp.MustCompile(`\b[A-Za-z0-9_-]{22}\b`)
)

// TestSecurityTools is like TestTools, for the commands that manage ACLs, users, quotas and
// delegation tokens. It also compares the effects of quotas and tokens on both brokers.
func TestSecurityTools(t *testing.T) {
	fullOnly(t)
	var peers [2]*peerBroker
	for i, kind := range []string{"kafka", "ottla"} {
		peers[i] = newGuarded(t, kind)
	}
	t.Run("commands", func(t *testing.T) {
		admin := filepath.Join(t.TempDir(), "admin.properties")
		if err := os.WriteFile(admin, []byte("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n"+
			`sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username="admin" password="admin-secret";`+
			"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		acls := "AclCommand --bootstrap-server $login --command-config " + admin
		config := "ConfigCommand --bootstrap-server $login --command-config " + admin
		tokens := "DelegationTokenCommand --bootstrap-server $login --command-config " + admin
		for _, command := range []string{
			acls + " --add --allow-principal User:shop --producer --topic sales --idempotent",
			acls + " --list --topic sales",
			acls + " --list",
			acls + " --remove --allow-principal User:shop --producer --topic sales --idempotent --force",
			acls + " --list",
			config + " --alter --entity-type users --entity-name alice --add-config SCRAM-SHA-256=[iterations=4096,password=wonder]",
			config + " --describe --entity-type users --entity-name alice",
			tokens + " --create --max-life-time-period 3600000 --renewer-principal User:carol",
			tokens + " --renew --renew-time-period 1800000 --hmac $hmac",
			tokens + " --renew --renew-time-period 1800000 --hmac AAAA",
			tokens + " --describe --owner-principal User:admin",
			tokens + " --expire --expiry-time-period -1 --hmac $hmac",
		} {
			var out [2]string
			var wg sync.WaitGroup
			for i, p := range peers {
				wg.Go(func() {
					p.awaitMetadata(t)
					hmac := ""
					if strings.Contains(command, "$hmac") {
						hmac = p.onlyToken(t)
					}
					text := p.tool(t,
						strings.NewReplacer("$login", p.listeners["login"], "$hmac", hmac).Replace(command))
					out[i] = anyID.ReplaceAllString(anyTime.ReplaceAllString(text, "(time)"), "(id)")
				})
			}
			wg.Wait()
			if d := difference(out[1], out[0]); d != "" {
				t.Errorf("%s: %s", command, d)
			}
		}
	})
	for _, p := range peers {
		t.Run("tokens of "+p.kind, p.tokensLogIn)
	}
	t.Run("tokens for another", func(t *testing.T) {
		kafka := peers[0].tokensForAnother(t)
		ottla := peers[1].tokensForAnother(t)
		if d := difference(ottla, kafka); d != "" {
			t.Errorf("%s\nKafka:\n%s", d, kafka)
		}
	})
	t.Run("throttling", func(t *testing.T) { compareThrottling(t, peers) })
}

// logIn returns a client that authenticates on the SASL listener.
func (p *peerBroker) logIn(t *testing.T, as sasl.Mechanism) *kgo.Client {
	t.Helper()
	cl, err := kgo.NewClient(kgo.SeedBrokers(p.listeners["login"]), kgo.SASL(as), kgo.RetryTimeout(10*time.Second))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cl.Close)
	return cl
}

func (p *peerBroker) admin(t *testing.T) *kgo.Client {
	t.Helper()
	return p.logIn(t, plain.Auth{User: "admin", Pass: "admin-secret"}.AsMechanism())
}

// onlyToken returns the HMAC of the only delegation token, in the format that the tools accept.
func (p *peerBroker) onlyToken(t *testing.T) string {
	admin := kadm.NewClient(p.admin(t))
	var all kadm.DelegationTokens
	wait.For(t, "the token", func() (err error) { // Apache Kafka takes seconds to list a new token
		if all, err = admin.DescribeDelegationTokens(context.Background()); err == nil && len(all) != 1 {
			err = fmt.Errorf("%s: %d tokens", p.kind, len(all))
		}
		return err
	})
	return base64.StdEncoding.EncodeToString(all[0].HMAC)
}

// tokensForAnother returns the responses that alice gets to requests for bob's tokens: without
// permissions, with CREATE_TOKENS and with DESCRIBE_TOKENS.
func (p *peerBroker) tokensForAnother(t *testing.T) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	admin := p.admin(t)
	alice := p.logIn(t, plain.Auth{User: "alice", Pass: "wonder"}.AsMechanism())
	var told strings.Builder
	ask := func(cl *kgo.Client, req kmsg.Request) kmsg.Response {
		resp, err := cl.Request(ctx, req)
		if err != nil {
			t.Fatalf("%s: %v", p.kind, err)
		}
		return resp
	}
	create := func(cl *kgo.Client) *kmsg.CreateDelegationTokenResponse {
		req := kmsg.NewPtrCreateDelegationTokenRequest()
		req.OwnerPrincipalType = kmsg.StringPtr("User")
		req.OwnerPrincipalName = kmsg.StringPtr("bob")
		return ask(cl, req).(*kmsg.CreateDelegationTokenResponse)
	}
	allow := func(op kmsg.ACLOperation) {
		req := kmsg.NewPtrCreateACLsRequest()
		req.Creations = []kmsg.CreateACLsRequestCreation{{
			ResourceType:        kmsg.ACLResourceTypeUser,
			ResourceName:        "User:bob",
			ResourcePatternType: kmsg.ACLResourcePatternTypeLiteral,
			Principal:           "User:alice",
			Host:                "*",
			Operation:           op,
			PermissionType:      kmsg.ACLPermissionTypeAllow,
		}}
		if r := ask(admin, req).(*kmsg.CreateACLsResponse).Results[0]; r.ErrorCode != 0 {
			t.Fatalf("%s: %+v", p.kind, r)
		}
	}
	describe := func(cl *kgo.Client, owners ...string) string {
		req := kmsg.NewPtrDescribeDelegationTokenRequest()
		for _, o := range owners {
			req.Owners = append(req.Owners,
				kmsg.DescribeDelegationTokenRequestOwner{PrincipalType: "User", PrincipalName: o})
		}
		resp := ask(cl, req).(*kmsg.DescribeDelegationTokenResponse)
		all := []string{fmt.Sprintf("tokens of %v: error %d", owners, resp.ErrorCode)}
		for _, d := range resp.TokenDetails {
			all = append(all, d.PrincipalName+" by "+d.TokenRequesterPrincipalName)
		}
		slices.Sort(all[1:])
		return strings.Join(all, ", ") + "\n"
	}
	until := func(cl *kgo.Client, sees string) { // waits until the change has taken effect
		wait.For(t, "the listed tokens", func() error {
			if now := describe(cl, "bob"); !strings.Contains(now, sees) {
				return fmt.Errorf("%s: %s", p.kind, now)
			}
			return nil
		})
	}
	made := create(alice)
	fmt.Fprintf(&told, "create: error %d, %s by %s\n%s",
		made.ErrorCode, made.PrincipalName, made.TokenRequesterPrincipalName, describe(alice, "bob"))
	allow(kmsg.ACLOperationCreateTokens)
	wait.For(t, "a new token", func() error {
		made = create(alice)
		return kerr.ErrorForCode(made.ErrorCode)
	})
	create(admin)
	until(admin, "bob by admin, bob by alice")
	fmt.Fprintf(&told, "create: %s by %s\n%s%s%s", made.PrincipalName, made.TokenRequesterPrincipalName,
		describe(alice), describe(alice, "bob"), describe(alice, "alice"))
	renew := kmsg.NewPtrRenewDelegationTokenRequest()
	expire := kmsg.NewPtrExpireDelegationTokenRequest()
	renew.HMAC = made.HMAC
	renew.RenewTimeMillis = -1
	expire.HMAC = made.HMAC
	expire.ExpiryPeriodMillis = -1
	fmt.Fprintf(&told, "renew: error %d\n", ask(alice, renew).(*kmsg.RenewDelegationTokenResponse).ErrorCode)
	fmt.Fprintf(&told, "expire: error %d\n", ask(alice, expire).(*kmsg.ExpireDelegationTokenResponse).ErrorCode)
	allow(kmsg.ACLOperationDescribeTokens)
	until(alice, "bob by admin, bob by alice")
	return told.String() + describe(alice) + describe(alice, "alice")
}

// tokensLogIn creates a delegation token as one user and authenticates with it.
func (p *peerBroker) tokensLogIn(t *testing.T) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	admin := kadm.NewClient(p.admin(t))
	made, err := admin.CreateDelegationToken(ctx, kadm.CreateDelegationToken{MaxLifetime: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(made.HMAC, token.Secret("s3cret").HMAC(made.TokenID)) {
		t.Errorf("the HMAC of %s is %x", made.TokenID, made.HMAC)
	}
	by := func(id, password string) *kadm.Client {
		return kadm.NewClient(p.logIn(t, scram.Auth{User: id, Pass: password, IsToken: true}.AsSha256Mechanism()))
	}
	holder := by(made.TokenID, token.Secret("s3cret").Password(made.TokenID))
	wait.For(t, "authentication", func() error {
		_, err := holder.BrokerMetadata(ctx)
		return err
	})
	if _, err := holder.CreateDelegationToken(ctx, kadm.CreateDelegationToken{}); err == nil {
		t.Error("a token makes a token")
	}
	if _, err := admin.ExpireDelegationToken(ctx, made.HMAC, -time.Millisecond); err != nil {
		t.Error(err)
	}
	if _, err := by(made.TokenID, "wrong").BrokerMetadata(ctx); err == nil {
		t.Error("a token that has ended lets in")
	}
}

// compareThrottling exceeds the same quotas with the same load on both brokers. The throttle times
// must match, allowing for the time between requests.
func compareThrottling(t *testing.T, peers [2]*peerBroker) {
	var told [2][]throttle
	var wg sync.WaitGroup
	for i, p := range peers {
		wg.Go(func() { told[i] = p.overQuota(t) })
	}
	wg.Wait()
	t.Logf("kafka: %v, ottla: %v", told[0], told[1])
	for i, k := range told[0] {
		// least and most bound the extra time that Kafka took, compared with Ottla, between its
		// first request and computing this throttle time. Kafka's throttle time may be shorter by
		// that amount.
		o := told[1][i]
		k0 := told[0][0]
		o0 := told[1][0]
		least := k.asked.Sub(k0.heard) - o.heard.Sub(o0.asked)
		most := k.heard.Sub(k0.asked) - o.asked.Sub(o0.heard)
		const near = 300 * time.Millisecond
		d := k.told - o.told
		if k.code != o.code || (k.told == 0) != (o.told == 0) || d < min(0, -most)-near || d > max(0, -least)+near {
			t.Errorf("wait %d is %v for Kafka, %v for Ottla", i, k, o)
		}
	}
}

// throttle holds the throttle time and error code of a response, with the times at which the request
// was sent and the response arrived.
type throttle struct {
	told         time.Duration
	code         int16
	asked, heard time.Time
}

func (w throttle) String() string { return fmt.Sprintf("%v (error %d)", w.told, w.code) }

// overQuota produces and fetches more than the quotas allow, and returns the throttle times.
func (p *peerBroker) overQuota(t *testing.T) (all []throttle) {
	s := p.side("quota-")
	defer s.close()
	var asked time.Time
	ask := func(version int16, req kmsg.Request, resp kmsg.Response) {
		asked = time.Now()
		if err := s.roundTrip("broker", version, req, resp); err != nil {
			t.Errorf("%s: %v", p.kind, err)
		}
	}
	create := kmsg.NewPtrCreateTopicsRequest()
	ct := kmsg.NewCreateTopicsRequestTopic()
	ct.Topic = "quota"
	ct.NumPartitions = 1
	ct.ReplicationFactor = 1
	create.Topics = append(create.Topics, ct)
	create.TimeoutMillis = 10000
	made := kmsg.NewPtrCreateTopicsResponse()
	ask(7, create, made)
	limit := kmsg.NewPtrAlterClientQuotasRequest()
	anonymous := "ANONYMOUS"
	limit.Entries = []kmsg.AlterClientQuotasRequestEntry{{
		Entity: []kmsg.AlterClientQuotasRequestEntryEntity{{Type: "user", Name: &anonymous}},
		Ops: []kmsg.AlterClientQuotasRequestEntryOp{
			{Key: "producer_byte_rate", Value: 20000},
			{Key: "consumer_byte_rate", Value: 20000},
			{Key: "controller_mutation_rate", Value: 2},
		},
	}}
	ask(1, limit, kmsg.NewPtrAlterClientQuotasResponse())
	wait.For(t, "the quotas", func() error { // wait until the broker reports the quotas
		have := kmsg.NewPtrDescribeClientQuotasResponse()
		ask(1, kmsg.NewPtrDescribeClientQuotasRequest(), have)
		if len(have.Entries) != 1 || len(have.Entries[0].Values) != 3 {
			return fmt.Errorf("quotas: %+v", have.Entries)
		}
		return nil
	})
	// Apache Kafka reports quotas before it enforces them. Changes apply in order, so these quotas
	// are enforced once a later change is visible.
	other := "other"
	limit.Entries[0].Entity[0].Name = &other
	ask(1, limit, kmsg.NewPtrAlterClientQuotasResponse())
	if err := s.settle(kmsg.AlterClientQuotas); err != nil {
		t.Errorf("%s: %v", p.kind, err)
	}
	b := batch.NewCodecs().NewBuilder(batch.BuilderOptions{
		Epoch:    model.NoEpoch,
		Producer: model.NoProducer,
		Sequence: -1,
	})
	b.Add(time.Now().UnixMilli(), []byte("k"), make([]byte, 110_000))
	records, err := b.Build()
	if err != nil {
		t.Error(err)
		return nil
	}
	tell := func(millis int32, code int16) {
		all = append(all, throttle{time.Duration(millis) * time.Millisecond, code, asked, time.Now()})
	}
	for range 2 {
		req := kmsg.NewPtrProduceRequest()
		resp := kmsg.NewPtrProduceResponse()
		req.Acks = -1
		req.TimeoutMillis = 10000
		req.Topics = []kmsg.ProduceRequestTopic{
			{Topic: "quota", Partitions: []kmsg.ProduceRequestTopicPartition{{Records: records}}},
		}
		ask(9, req, resp)
		tell(resp.ThrottleMillis, 0)
	}
	for range 3 {
		req := kmsg.NewPtrFetchRequest()
		resp := kmsg.NewPtrFetchResponse()
		req.MaxBytes = 1 << 20
		req.SessionEpoch = -1
		ft := kmsg.NewFetchRequestTopic()
		fp := kmsg.NewFetchRequestTopicPartition()
		fp.PartitionMaxBytes = 100_000 // one batch, so that Kafka returns no partial batch after it
		ft.Topic = "quota"
		ft.Partitions = append(ft.Partitions, fp)
		req.Topics = append(req.Topics, ft)
		ask(12, req, resp)
		tell(resp.ThrottleMillis, 0)
	}
	for _, name := range []string{"quota-a", "quota-b"} { // the first topic exceeds the partition mutation quota by 8, so the second is rejected
		create.Topics[0].Topic = name
		create.Topics[0].NumPartitions = 30
		resp := kmsg.NewPtrCreateTopicsResponse()
		ask(7, create, resp)
		tell(resp.ThrottleMillis, resp.Topics[0].ErrorCode)
	}
	return all
}
