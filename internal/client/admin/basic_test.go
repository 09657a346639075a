package admin_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/test/memcluster"
)

var (
	orders  = admin.TopicResource("orders")
	missing = admin.TopicResource("missing")
	newSpec = admin.TopicSpec{Name: "new", Partitions: 2, ReplicationFactor: -1}
)

// A proxy counts requests, and lets a test change the first response.
type proxy struct {
	client *kgo.Client
	change func(kmsg.Response)
	sent   int
}

func (p *proxy) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	resp, err := p.client.Request(ctx, req)
	p.sent++
	if err == nil && p.sent == 1 && p.change != nil {
		p.change(resp)
	}
	return resp, err
}

// withOrders runs a test on a cluster that has the topic orders.
func withOrders(t *testing.T, test func(context.Context, *testing.T, *kgo.Client)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := memcluster.Start(t, 1, memcluster.Props{
			"authorizer.class.name": config.StandardAuthorizer, "allow.everyone.if.no.acl.found": "true",
		})
		c.CreateTopic("orders", 1, memcluster.Props{"retention.ms": "1234"})
		test(c.Context(), t, c.Client())
	})
}

func expectError(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("error %v, want %v", got, want)
	}
}

func TestAMissingTopicFailsAloneAndAtOnce(t *testing.T) {
	withOrders(t, func(ctx context.Context, t *testing.T, client *kgo.Client) {
		via := &proxy{client: client}
		described, err := admin.Configs(ctx, via, admin.ConfigQuery{Keys: []string{"retention.ms"}}, missing, orders)
		expectError(t, err, nil)
		expectError(t, described[0].Err, kerr.UnknownTopicOrPartition)
		if values := described[1].Values(); len(values) != 1 || values["retention.ms"] != "1234" {
			t.Errorf("configs of orders: %v", values)
		}

		changes := admin.ConfigChanges{}
		changes.Set(missing, "retention.ms", nil)
		changes.Set(orders, "retention.ms", nil)
		altered, err := admin.AlterConfigs(ctx, via, admin.AlterOptions{}, changes)
		expectError(t, errors.Join(err, altered[orders]), nil)
		expectError(t, altered[missing], kerr.UnknownTopicOrPartition)

		topics, err := admin.Topics(ctx, via, "missing", "orders")
		expectError(t, errors.Join(err, topics["orders"].Err), nil)
		expectError(t, topics["missing"].Err, kerr.UnknownTopicOrPartition)
		if via.sent != 3 {
			t.Errorf("%d requests for 3 calls", via.sent)
		}
	})
}

// timeOut makes a request that has taken effect report a timeout.
func timeOut(resp kmsg.Response) {
	switch r := resp.(type) {
	case *kmsg.DescribeConfigsResponse:
		r.Resources[0].ErrorCode = kerr.RequestTimedOut.Code
	case *kmsg.IncrementalAlterConfigsResponse:
		r.Resources[0].ErrorCode = kerr.RequestTimedOut.Code
	case *kmsg.CreateTopicsResponse:
		r.Topics[0].ErrorCode = kerr.RequestTimedOut.Code
	}
}

func TestOnlyIdempotentCallsAreRetried(t *testing.T) {
	withOrders(t, func(ctx context.Context, t *testing.T, client *kgo.Client) {
		slow := func() *proxy { return &proxy{client: client, change: timeOut} }
		for _, step := range []struct {
			op    kadm.IncrementalOp
			value *string
			want  string
		}{
			{kadm.AppendConfig, new("compact"), "delete,compact"},
			{kadm.SubtractConfig, new("delete"), "compact"},
			{kadm.DeleteConfig, nil, "delete"},
			{kadm.SetConfig, new("compact"), "compact"},
		} {
			change := kadm.AlterConfig{Op: step.op, Name: "cleanup.policy", Value: step.value}
			expectError(t, admin.AlterConfigsOf(ctx, slow(), admin.AlterOptions{}, orders, change), nil)
			values, err := admin.ConfigValues(ctx, slow(), orders)
			if err != nil || values["cleanup.policy"] != step.want {
				t.Errorf("operation %d: %q, %v; want %q", step.op, values["cleanup.policy"], err, step.want)
			}
		}
		_, err := admin.ConfigValues(ctx, admin.Once(slow()), orders)
		expectError(t, err, kerr.RequestTimedOut)
		_, err = admin.CreateTopic(ctx, slow(), admin.CreateOptions{}, newSpec)
		expectError(t, err, kerr.RequestTimedOut)
	})
}

func TestAnOmittedResultIsAnError(t *testing.T) {
	withOrders(t, func(ctx context.Context, t *testing.T, client *kgo.Client) {
		empty := func() *proxy {
			return &proxy{client: client, change: func(resp kmsg.Response) {
				switch r := resp.(type) {
				case *kmsg.DescribeConfigsResponse:
					r.Resources = nil
				case *kmsg.IncrementalAlterConfigsResponse:
					r.Resources = nil
				case *kmsg.CreateTopicsResponse:
					r.Topics = nil
				case *kmsg.MetadataResponse:
					r.Topics = nil
				}
			}}
		}
		_, err := admin.ConfigValues(ctx, empty(), orders)
		expectError(t, err, admin.ErrNoResult)
		expectError(t, admin.AlterConfigsOf(ctx, empty(), admin.AlterOptions{}, orders), admin.ErrNoResult)
		_, err = admin.CreateTopic(ctx, empty(), admin.CreateOptions{}, newSpec)
		expectError(t, err, admin.ErrNoResult)
		topics, _ := admin.Topics(ctx, empty(), "orders")
		expectError(t, topics["orders"].Err, admin.ErrNoResult)
	})
}

func TestErrorsHaveTheMessageOfTheBroker(t *testing.T) {
	withOrders(t, func(ctx context.Context, t *testing.T, client *kgo.Client) {
		spec := newSpec
		spec.Configs = map[string]*string{"retention.ms": new("soon")}
		_, notCreated := admin.CreateTopic(ctx, client, admin.CreateOptions{}, spec)
		change := kadm.AlterConfig{Name: "retention.ms", Value: new("soon")}
		notAltered := admin.AlterConfigsOf(ctx, client, admin.AlterOptions{}, orders, change)
		for _, err := range []error{notCreated, notAltered} {
			expectError(t, err, kerr.InvalidConfig)
			if !strings.Contains(err.Error(), "retention.ms") {
				t.Errorf("the error does not name the config: %v", err)
			}
		}
	})
}

func TestAValidationChangesNothing(t *testing.T) {
	withOrders(t, func(ctx context.Context, t *testing.T, client *kgo.Client) {
		change := kadm.AlterConfig{Name: "retention.ms", Value: new("5")}
		expectError(t, admin.AlterConfigsOf(ctx, client, admin.AlterOptions{ValidateOnly: true}, orders, change), nil)
		for _, validate := range []bool{true, false} {
			created, err := admin.CreateTopic(ctx, client, admin.CreateOptions{ValidateOnly: validate}, newSpec)
			if err != nil || created.Partitions != 2 || created.ReplicationFactor != 1 {
				t.Errorf("validate=%t: %+v, %v", validate, created, err)
			}
			if topics, err := admin.Topics(ctx, client); err != nil || topics.Has("new") == validate {
				t.Errorf("validate=%t: topics %v, %v", validate, topics.Names(), err)
			}
		}
		if values, err := admin.ConfigValues(ctx, client, orders); values["retention.ms"] != "1234" {
			t.Errorf("retention.ms is %q, %v", values["retention.ms"], err)
		}
	})
}

func TestTopicRightsFollowTheACLs(t *testing.T) {
	withOrders(t, func(ctx context.Context, t *testing.T, client *kgo.Client) {
		onlyRead := kadm.NewACLs().Topics("orders").ResourcePatternType(kadm.ACLPatternLiteral).
			Allow("User:ANONYMOUS").Operations(kadm.OpRead)
		_, err := kadm.NewClient(client).CreateACLs(ctx, onlyRead)
		expectError(t, err, nil)
		synctest.Wait()
		rights, err := admin.ReadTopicRights(ctx, client, "orders")
		expectError(t, err, nil)
		if !rights[0].Allows(kmsg.ACLOperationRead) || rights[0].Allows(kmsg.ACLOperationWrite) {
			t.Errorf("rights: %+v", rights)
		}
		_, err = admin.ConfigValues(ctx, client, orders)
		expectError(t, err, kerr.TopicAuthorizationFailed)
	})
}
