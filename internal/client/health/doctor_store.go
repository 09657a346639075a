package health

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/status"
	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/text/human"
)

// CheckStore has each broker probe its object store and look for missing objects, and checks that all use the
// same store. It also returns whether there is a store. Unlike Diagnose it causes requests that a store may
// bill, so it should not be polled. Stalled uploads are among the problems of Problems.
func CheckStore(ctx context.Context, c *admin.Client, s *admin.Cluster) (found []finding.Finding, checked bool) {
	answers := admin.AskEach[status.CheckResponse](ctx, c, responsive(s), status.Check, status.Request{})
	found = storeProblems(answers)
	var working []int32
	for _, a := range answers {
		checked = checked || a.Err == nil
		if a.Err == nil && a.Value.ProbeError == "" {
			working = append(working, a.Broker)
		}
	}
	if len(working) > 1 {
		found = append(found, checkSharing(ctx, c, working[0], working[1:])...)
	}
	if checked {
		found = append(found, backupOmissions(s)...)
	}
	return found, checked
}

func checkSharing(ctx context.Context, c *admin.Client, writer int32, readers []int32) []finding.Finding {
	a := admin.AskEach[status.SharedResponse](ctx, c, []int32{writer}, status.Shared,
		status.SharedRequest{Brokers: readers})[0]
	if a.Err != nil {
		what := fmt.Sprintf("broker %d could not check that all brokers use the same object store: %v", writer, a.Err)
		return []finding.Finding{admin.SkippedCheck(what, fmt.Sprintf("run %s again", finding.Ottla("doctor")))}
	}
	if len(a.Value.Apart) == 0 {
		return nil
	}
	return []finding.Finding{{
		Level: finding.Bad,
		What: fmt.Sprintf("the brokers use different object stores: what broker %d writes is missing for %s, "+
			"so remote records cannot be read after a change of leader, and backups are incomplete",
			writer, brokerNames(a.Value.Apart)),
		Fix: "copy all objects into one store, and give every broker its ottla.tier.url; " +
			"a file:// directory must be on a file system that all brokers share",
	}}
}

func brokerNames(ids []int32) string {
	if len(ids) == 1 {
		return "broker " + human.IDs(ids)
	}
	return "brokers " + human.IDs(ids)
}

// A storeCheck is the result of one broker's check of the object store.
type storeCheck = admin.BrokerResponse[status.CheckResponse]

// storeProblems reports each kind of finding once, with the first broker's details.
func storeProblems(answers []storeCheck) (found []finding.Finding) {
	where := func(match func(storeCheck) bool) (first storeCheck, ids []int32) {
		for _, a := range slices.Backward(answers) {
			if match(a) {
				first = a
				ids = slices.Insert(ids, 0, a.Broker)
			}
		}
		return first, ids
	}
	if a, ids := where(func(a storeCheck) bool { return a.Value.ProbeError != "" }); ids != nil {
		found = append(found, finding.Finding{
			Level: finding.Bad,
			What:  fmt.Sprintf("%s cannot use the object store: %s", brokerNames(ids), a.Value.ProbeError),
			Fix:   "check ottla.tier.url, the store and the credentials; uploads, remote reads and backups wait meanwhile",
		})
	}
	if a, ids := where(func(a storeCheck) bool { return a.Value.DeleteError != "" }); ids != nil {
		found = append(found, finding.Finding{
			Level: finding.Warn,
			What: fmt.Sprintf("%s may not delete objects, so the store only grows: %s",
				brokerNames(ids), a.Value.DeleteError),
			Fix: "grant the right to delete objects, and protect the backups with a retention rule instead",
		})
	}
	if a, ids := where(func(a storeCheck) bool { return a.Value.UploadsError != "" }); ids != nil {
		found = append(found, finding.Finding{
			Level: finding.Warn,
			What: fmt.Sprintf("%s cannot list unfinished multipart uploads, so they stay in the store: %s",
				brokerNames(ids), a.Value.UploadsError),
			Fix: "grant s3:ListBucketMultipartUploads on the bucket, without the condition s3:prefix",
		})
	}
	if a, ids := where(func(a storeCheck) bool {
		return a.Err != nil && !errors.Is(a.Err, operation.ErrUnsupported)
	}); ids != nil {
		check := admin.Check{
			Subject: "the object store of " + brokerNames(ids),
			Right:   describeCluster,
			Remedy:  "check the broker's log, or raise --timeout",
		}
		found = append(found, check.Skipped(a.Err)...)
	}
	if a, ids := where(func(a storeCheck) bool {
		return a.Value.Unchecked > 0 && a.Value.ProbeError == ""
	}); ids != nil {
		what := fmt.Sprintf("%s did not look for the objects of every tiered partition: %s",
			brokerNames(ids), a.Value.Error)
		found = append(found, admin.SkippedCheck(what, fmt.Sprintf("run %s again", finding.Ottla("doctor"))))
	}
	if a, ids := where(func(a storeCheck) bool { return len(a.Value.Missing) > 0 }); ids != nil {
		count := 0
		for _, a := range answers {
			count += a.Value.MissingCount
		}
		first := a.Value.Missing[0]
		what := fmt.Sprintf("%s missing from the object store or damaged (first: %s, for offsets %d to %d of %s-%d)",
			human.Count(count, "object is", "objects are"),
			first.Key,
			first.Start,
			first.End-1,
			first.Topic,
			first.Partition)
		fix := fmt.Sprintf("a broker that still has the records now uploads them again; if the next %s still reports "+
			"this, %s", finding.Ottla("doctor"), condition.New(condition.RemoteDataLost, what).Fix)
		found = append(found, finding.Finding{Level: finding.Bad, What: what, Fix: fix})
	}
	return found
}
