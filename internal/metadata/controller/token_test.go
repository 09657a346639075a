package controller

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/security/token"
)

// as is like handle, for a request from the given user.
func as[R kmsg.Response](t *testing.T, w *world, user string, req kmsg.Request) (R, []record.Metadata) {
	t.Helper()
	id := "cli"
	r, err := w.c.Handle(w.env(), req, Requester{Principal: model.Principal{Type: "User", Name: user}, ClientID: &id})
	if err != nil {
		t.Fatal(err)
	}
	if err := w.commit(r); err != nil {
		t.Fatal(err)
	}
	return r.Response.(R), r.Records
}

func tokenWorld(t *testing.T) *world {
	t.Helper()
	w := newWorld(Config{
		Tokens: TokenConfig{Secret: "key", MaxLifetime: 7 * 24 * time.Hour, Renew: 24 * time.Hour, Sweep: time.Hour},
	})
	w.play(t, "activate")
	return w
}

func newToken(owner string, life time.Duration, renewers ...string) *kmsg.CreateDelegationTokenRequest {
	req := kmsg.NewPtrCreateDelegationTokenRequest()
	req.Version = 3
	req.MaxLifetimeMillis = life.Milliseconds()
	if owner != "" {
		kind := "User"
		req.OwnerPrincipalType = &kind
		req.OwnerPrincipalName = &owner
	}
	for _, r := range renewers {
		kind, name, _ := bytes.Cut([]byte(r), []byte(":"))
		req.Renewers = append(req.Renewers, kmsg.CreateDelegationTokenRequestRenewer{
			PrincipalType: string(kind),
			PrincipalName: string(name),
		})
	}
	return req
}

func renewal(hmac []byte, period time.Duration) *kmsg.RenewDelegationTokenRequest {
	req := kmsg.NewPtrRenewDelegationTokenRequest()
	req.Version = 2
	req.HMAC = hmac
	req.RenewTimeMillis = period.Milliseconds()
	return req
}

func expiry(hmac []byte, ms int64) *kmsg.ExpireDelegationTokenRequest {
	req := kmsg.NewPtrExpireDelegationTokenRequest()
	req.Version = 2
	req.HMAC = hmac
	req.ExpiryPeriodMillis = ms
	return req
}

// A token expires unless it is renewed, and never outlives the requested or the configured maximum
// lifetime.
func TestCreateToken(t *testing.T) {
	w := tokenWorld(t)
	now := w.now.UnixMilli()
	hour := time.Hour.Milliseconds()
	for _, c := range []struct {
		life         time.Duration
		most, expiry int64
	}{
		{0, 168 * hour, 24 * hour},
		{-1, 168 * hour, 24 * hour},
		{time.Hour, hour, hour},
		{48 * time.Hour, 48 * hour, 24 * hour},
		{1000 * time.Hour, 168 * hour, 24 * hour},
	} {
		resp, recs := as[*kmsg.CreateDelegationTokenResponse](t, w, "alice", newToken("", c.life, "User:bob"))
		if resp.ErrorCode != 0 || resp.MaxTimestamp != now+c.most || resp.ExpiryTimestamp != now+c.expiry ||
			resp.IssueTimestamp != now {
			t.Errorf("life %v: %+v", c.life, resp)
		}
		if !bytes.Equal(resp.HMAC, token.Secret("key").HMAC(resp.TokenID)) || len(resp.TokenID) != 22 {
			t.Errorf("proof %x of token %q", resp.HMAC, resp.TokenID)
		}
		r := recs[0].(*record.DelegationTokenRecord)
		if got := fmt.Sprint(r.Owner, r.Requester, r.Renewers); got != "User:aliceUser:alice[User:bob]" {
			t.Errorf("recorded: %s", got)
		}
	}
	resp, recs := as[*kmsg.CreateDelegationTokenResponse](t, w, "alice", newToken("carol", 0))
	r := recs[0].(*record.DelegationTokenRecord)
	if r.Owner != "User:carol" || r.Requester != "User:alice" || resp.PrincipalName != "carol" ||
		resp.TokenRequesterPrincipalName != "alice" {
		t.Errorf("for somebody else: %+v, %+v", resp, r)
	}
	if resp, recs := as[*kmsg.CreateDelegationTokenResponse](
		t, w, "alice", newToken("", 0, "Group:x"),
	); resp.ErrorCode != 67 || recs != nil {
		t.Errorf("a renewer that is no user: error %d", resp.ErrorCode)
	}
}

func TestTokensNeedAKeyAndALevel(t *testing.T) {
	w := newWorld(Config{})
	w.play(t, "activate")
	resp, recs := as[*kmsg.CreateDelegationTokenResponse](t, w, "a", newToken("", 0))
	if resp.ErrorCode != 61 || recs != nil {
		t.Errorf("create without a key: %d", resp.ErrorCode)
	}
	if resp, _ := as[*kmsg.RenewDelegationTokenResponse](t, w, "a", renewal(nil, 0)); resp.ErrorCode != 61 {
		t.Errorf("renew without a key: %d", resp.ErrorCode)
	}
	if resp, _ := as[*kmsg.ExpireDelegationTokenResponse](t, w, "a", expiry(nil, 0)); resp.ErrorCode != 61 {
		t.Errorf("expire without a key: %d", resp.ErrorCode)
	}
}

func TestRenewAndExpireToken(t *testing.T) {
	w := tokenWorld(t)
	made, _ := as[*kmsg.CreateDelegationTokenResponse](t, w, "alice", newToken("", 48*time.Hour, "User:bob"))
	for user, want := range map[string]int16{"alice": 0, "bob": 0, "carol": 63} {
		resp, _ := as[*kmsg.RenewDelegationTokenResponse](t, w, user, renewal(made.HMAC, 0))
		if resp.ErrorCode != want {
			t.Errorf("%s renews: error %d, want %d", user, resp.ErrorCode, want)
		}
		if resp, _ := as[*kmsg.ExpireDelegationTokenResponse](
			t, w, user, expiry(made.HMAC, 1<<62),
		); resp.ErrorCode != want ||
			want == 0 && resp.ExpiryTimestamp != made.MaxTimestamp {
			t.Errorf("%s ends it late: %+v", user, resp)
		}
	}
	resp, _ := as[*kmsg.RenewDelegationTokenResponse](t, w, "alice", renewal([]byte("no such proof"), 0))
	if resp.ErrorCode != 62 {
		t.Errorf("a proof of nothing: error %d", resp.ErrorCode)
	}
	w.now = w.now.Add(47 * time.Hour)
	if resp, _ := as[*kmsg.RenewDelegationTokenResponse](
		t, w, "bob", renewal(made.HMAC, time.Hour/2),
	); resp.ExpiryTimestamp != w.now.Add(time.Hour/2).UnixMilli() {
		t.Errorf("renewed for half an hour: %+v", resp)
	}
	if resp, _ := as[*kmsg.RenewDelegationTokenResponse](
		t, w, "bob", renewal(made.HMAC, 0),
	); resp.ExpiryTimestamp != made.MaxTimestamp {
		t.Errorf("renewed to its longest life: %+v", resp)
	}
	w.now = w.now.Add(2 * time.Hour)
	if resp, _ := as[*kmsg.RenewDelegationTokenResponse](t, w, "alice", renewal(made.HMAC, 0)); resp.ErrorCode != 66 {
		t.Errorf("renewed when it has expired: error %d", resp.ErrorCode)
	}
	made, _ = as[*kmsg.CreateDelegationTokenResponse](t, w, "alice", newToken("", 0))
	if resp, recs := as[*kmsg.ExpireDelegationTokenResponse](
		t, w, "alice", expiry(made.HMAC, -1),
	); resp.ErrorCode != 0 ||
		resp.ExpiryTimestamp != -1 || len(recs) != 1 {
		t.Errorf("ended at once: %+v", resp)
	}
	if resp, _ := as[*kmsg.ExpireDelegationTokenResponse](t, w, "alice", expiry(made.HMAC, -1)); resp.ErrorCode != 62 {
		t.Errorf("ended twice: error %d", resp.ErrorCode)
	}
}

func TestExpiredTokensAreSwept(t *testing.T) {
	w := tokenWorld(t)
	as[*kmsg.CreateDelegationTokenResponse](t, w, "a", newToken("", 90*time.Minute))
	as[*kmsg.CreateDelegationTokenResponse](t, w, "a", newToken("", 0))
	for _, c := range []struct {
		after time.Duration
		left  int
	}{{0, 2}, {time.Hour, 2}, {time.Hour, 1}, {24 * time.Hour, 0}} {
		w.now = w.now.Add(c.after)
		for _, r := range w.c.Tick(w.env()) {
			if err := w.commit(r); err != nil {
				t.Fatal(err)
			}
		}
		if n := w.img.NumTokens(); n != c.left {
			t.Errorf("%v later there are %d tokens, want %d", c.after, n, c.left)
		}
		if next := w.c.Next(); next.After(w.now.Add(time.Hour)) || next.IsZero() {
			t.Errorf("it looks again at %v, now is %v", next, w.now)
		}
	}
}

// KIP-599: topic mutations are counted in partitions. Over the quota, request versions that support
// THROTTLING_QUOTA_EXCEEDED are rejected, and older ones are throttled.
func TestChangesOfTopicsHaveAQuota(t *testing.T) {
	w := newWorld(Config{})
	w.play(t, "activate")
	w.play(t, "register 1")
	w.play(t, "beat 1")
	limit := kmsg.NewPtrAlterClientQuotasRequest()
	e := kmsg.NewAlterClientQuotasRequestEntry()
	alice := "alice"
	e.Entity = append(e.Entity, kmsg.AlterClientQuotasRequestEntryEntity{Type: "user", Name: &alice})
	e.Ops = append(e.Ops, kmsg.AlterClientQuotasRequestEntryOp{Key: "controller_mutation_rate", Value: 1})
	limit.Entries = append(limit.Entries, e)
	as[*kmsg.AlterClientQuotasResponse](t, w, "admin", limit)
	create := func(user, name string, partitions int32, version int16) *kmsg.CreateTopicsResponse {
		req := kmsg.NewPtrCreateTopicsRequest()
		req.Version = version
		rt := kmsg.NewCreateTopicsRequestTopic()
		rt.Topic = name
		rt.NumPartitions = partitions
		rt.ReplicationFactor = 1
		req.Topics = append(req.Topics, rt)
		resp, _ := as[*kmsg.CreateTopicsResponse](t, w, user, req)
		return resp
	}
	want := func(what string, resp *kmsg.CreateTopicsResponse, code int16, wait int32) {
		t.Helper()
		if resp.Topics[0].ErrorCode != code || resp.ThrottleMillis != wait {
			t.Errorf("%s: error %d and a wait of %d ms, want %d and %d",
				what, resp.Topics[0].ErrorCode, resp.ThrottleMillis, code, wait)
		}
	}
	want("into debt", create("alice", "a", 16, 7), 0, 0)
	want("in debt", create("alice", "b", 1, 7), 89, 5000)
	want("in debt, an older client", create("alice", "c", 1, 5), 0, 6000)
	want("somebody else", create("bob", "d", 50, 7), 0, 0)
	w.now = w.now.Add(6 * time.Second)
	want("paid", create("alice", "e", 2, 7), 0, 0)
	more := kmsg.NewPtrCreatePartitionsRequest()
	more.Version = 3
	mt := kmsg.NewCreatePartitionsRequestTopic()
	mt.Topic = "e"
	mt.Count = 3
	more.Topics = append(more.Topics, mt)
	resp, recs := as[*kmsg.CreatePartitionsResponse](t, w, "alice", more)
	if resp.Topics[0].ErrorCode != 89 || resp.ThrottleMillis != 2000 || recs != nil {
		t.Errorf("more partitions in debt: %+v", resp)
	}
	gone := kmsg.NewPtrDeleteTopicsRequest()
	gone.Version = 5
	gone.TopicNames = []string{"e"}
	if resp, recs := as[*kmsg.DeleteTopicsResponse](t, w, "alice", gone); resp.Topics[0].ErrorCode != 89 ||
		recs != nil {
		t.Errorf("deletion in debt: %+v", resp)
	}
	w.now = w.now.Add(2 * time.Second)
	if resp, _ := as[*kmsg.DeleteTopicsResponse](t, w, "alice", gone); resp.Topics[0].ErrorCode != 0 {
		t.Errorf("deletion: %+v", resp)
	}
}
