package operation_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/security/acl"
)

// connection serves requests as a client that has one right. Without a table it is like Apache Kafka.
type connection struct {
	table *operation.Table
	right acl.Operation
}

func (c connection) May(op acl.Operation, _ acl.ResourceType, _ string) bool { return op == c.right }

func (connection) Identity() operation.Identity { return operation.Identity{} }

func (c connection) MaySee(op acl.Operation, kind acl.ResourceType, name string) bool {
	return c.May(op, kind, name)
}

func (c connection) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	resp := kmsg.NewPtrDescribeClusterResponse()
	if c.table != nil {
		value, _ := operation.Tagged(&req.(*kmsg.DescribeClusterRequest).UnknownTags)
		resp.UnknownTags.Set(ottlatag.Operation, c.table.Serve(ctx, c, value))
	}
	return resp, nil
}

func TestCall(t *testing.T) {
	table := new(operation.Table)
	operation.Handle(table, "halve", acl.Alter, func(_ context.Context, _ operation.Caller, n int) (int, error) {
		if n%2 != 0 {
			return 0, fmt.Errorf("%d is odd: %w", n, kerr.PolicyViolation)
		}
		return n / 2, nil
	})
	allowed := connection{table, acl.Alter}
	for _, to := range []kmsg.Requestor{allowed, table} {
		if half, err := operation.Call[int](t.Context(), to, "halve", 8); half != 4 || err != nil {
			t.Errorf("got %d, %v; want 4", half, err)
		}
	}
	for _, c := range []struct {
		to      connection
		name    string
		request any
		want    error
		text    string
	}{
		{allowed, "halve", 7, kerr.PolicyViolation, "7 is odd"},
		{allowed, "halve", "eight", kerr.InvalidRequest, "malformed"},
		{allowed, "double", 8, operation.ErrUnsupported, "double"},
		{connection{table, acl.Describe}, "halve", 8, kerr.ClusterAuthorizationFailed, "on the cluster"},
		{connection{}, "halve", 8, operation.ErrUnsupported, "Apache Kafka"},
	} {
		_, err := operation.Call[int](t.Context(), c.to, c.name, c.request)
		if !errors.Is(err, c.want) || !strings.Contains(err.Error(), c.text) {
			t.Errorf("%s(%v): got %v, want %v with %q", c.name, c.request, err, c.want, c.text)
		}
	}
}
