package backupop

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/metadata/operation"
)

// An operator tests a backup by restoring it while the original cluster still runs. The copy has the same connectors,
// which would write to the same production databases. A cluster that is restored with --rehearsal is therefore marked,
// and services call CheckNoRehearsal before they touch other systems.

// The operations of rehearsals, which a broker serves even without an object store. Both take an empty request, and
// return whether the cluster was a rehearsal.
const (
	// DescribeRehearsal requires no ACL, because every Connect worker must be able to check it.
	DescribeRehearsal = "rehearsal.status"
	// EndRehearsal requires the right Alter on the cluster.
	EndRehearsal = "rehearsal.end"
)

// ErrRehearsal means that a cluster does not do something because it was restored with --rehearsal.
var ErrRehearsal = errors.New("the cluster is the rehearsal of a restore, so it writes no backup and runs no " +
	"connector or Iceberg catalog until `ottla restore end-rehearsal`")

// CheckNoRehearsal returns ErrRehearsal if the cluster is a rehearsal, and another error if that is unknown.
func CheckNoRehearsal(ctx context.Context, to kmsg.Requestor) error {
	isRehearsal, err := operation.Call[bool](ctx, to, DescribeRehearsal, struct{}{})
	switch {
	case isRehearsal:
		return ErrRehearsal
	case err == nil || errors.Is(err, operation.ErrUnsupported) || lacksCarrier(ctx, to):
		// A broker without the operation, such as Apache Kafka, cannot be a rehearsal. Any other failure leaves the
		// question open, and the caller must not proceed.
		return nil
	}
	return fmt.Errorf("cannot describe the cluster: %w", err)
}

// lacksCarrier reports whether a broker is known to lack DescribeCluster, the request that carries operations. Such a
// broker is not Ottla.
func lacksCarrier(ctx context.Context, to kmsg.Requestor) bool {
	req := kmsg.NewPtrApiVersionsRequest()
	req.ClientSoftwareName = "ottla"
	req.ClientSoftwareVersion = "unknown"
	resp, err := req.RequestWith(ctx, to)
	if err != nil {
		return false
	}
	isCarrier := func(api kmsg.ApiVersionsResponseApiKey) bool { return api.ApiKey == kmsg.DescribeCluster.Int16() }
	return !slices.ContainsFunc(resp.ApiKeys, isCarrier)
}
