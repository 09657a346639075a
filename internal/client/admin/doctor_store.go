package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/status"
	"ottla.dev/ottla/internal/text/human"
)

// CheckStore has each broker probe its object store and look for missing objects, and checks that all use the
// same store. It also returns whether there is a store. Unlike Diagnose it causes requests that a store may
// bill, so it should not be polled. Stalled uploads are among the problems of Health.
func (c *Client) CheckStore(ctx context.Context, s *Cluster) (found []Problem, checked bool) {
	answers := askEach[status.CheckResponse](ctx, c, s.responsive(), status.Check, status.Request{})
	found = storeProblems(answers)
	var working []int32
	for _, a := range answers {
		checked = checked || a.err == nil
		if a.err == nil && a.value.ProbeError == "" {
			working = append(working, a.broker)
		}
	}
	if len(working) > 1 {
		found = append(found, c.checkSharing(ctx, working[0], working[1:])...)
	}
	return found, checked
}

func (c *Client) checkSharing(ctx context.Context, writer int32, readers []int32) []Problem {
	a := askEach[status.SharedResponse](
		ctx, c, []int32{writer}, status.Shared, status.SharedRequest{Brokers: readers},
	)[0]
	if a.err != nil {
		what := fmt.Sprintf("broker %d could not check that all brokers use the same object store: %v", writer, a.err)
		return []Problem{{Warn, what, skippedPrefix + "run `ottla doctor` again"}}
	}
	if len(a.value.Apart) == 0 {
		return nil
	}
	return []Problem{{
		Level: Bad,
		What: fmt.Sprintf("the brokers use different object stores: what broker %d writes is missing for %s, "+
			"so remote records cannot be read after a change of leader, and backups are incomplete",
			writer, brokerNames(a.value.Apart)),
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

// storeProblems reports each kind of finding once, with the first broker's details.
func storeProblems(answers []answer[status.CheckResponse]) (found []Problem) {
	where := func(match func(answer[status.CheckResponse]) bool) (first answer[status.CheckResponse], ids []int32) {
		for _, a := range slices.Backward(answers) {
			if match(a) {
				first = a
				ids = slices.Insert(ids, 0, a.broker)
			}
		}
		return first, ids
	}
	if a, ids := where(func(a answer[status.CheckResponse]) bool { return a.value.ProbeError != "" }); ids != nil {
		found = append(found, Problem{
			Level: Bad,
			What:  fmt.Sprintf("%s cannot use the object store: %s", brokerNames(ids), a.value.ProbeError),
			Fix:   "check ottla.tier.url, the store and the credentials; uploads, remote reads and backups wait meanwhile",
		})
	}
	if a, ids := where(func(a answer[status.CheckResponse]) bool { return a.value.DeleteError != "" }); ids != nil {
		found = append(found, Problem{
			Level: Warn,
			What: fmt.Sprintf("%s may not delete objects, so the store only grows: %s",
				brokerNames(ids), a.value.DeleteError),
			Fix: "grant s3:DeleteObject, and protect the backups with Object Lock or a retention rule instead",
		})
	}
	if a, ids := where(func(a answer[status.CheckResponse]) bool { return a.value.UploadsError != "" }); ids != nil {
		found = append(found, Problem{
			Level: Warn,
			What: fmt.Sprintf("%s cannot list unfinished multipart uploads, so they stay in the store: %s",
				brokerNames(ids), a.value.UploadsError),
			Fix: "grant s3:ListBucketMultipartUploads on the bucket, without the condition s3:prefix",
		})
	}
	if a, ids := where(func(a answer[status.CheckResponse]) bool {
		return a.err != nil && !errors.Is(a.err, operation.ErrUnsupported)
	}); ids != nil {
		check := Check{
			Subject: "the object store of " + brokerNames(ids),
			Right:   describeCluster,
			Remedy:  "check the broker's log, or raise --timeout",
		}
		found = append(found, check.Skipped(a.err)...)
	}
	if a, ids := where(func(a answer[status.CheckResponse]) bool {
		return a.value.Unchecked > 0 && a.value.ProbeError == ""
	}); ids != nil {
		what := fmt.Sprintf("%s did not look for the objects of every tiered partition: %s",
			brokerNames(ids), a.value.Error)
		found = append(found, Problem{Warn, what, skippedPrefix + "run `ottla doctor` again"})
	}
	if a, ids := where(func(a answer[status.CheckResponse]) bool { return len(a.value.Missing) > 0 }); ids != nil {
		count := 0
		for _, a := range answers {
			count += a.value.MissingCount
		}
		first := a.value.Missing[0]
		what := fmt.Sprintf("%s missing from the object store or damaged (first: %s, for offsets %d to %d of %s-%d)",
			human.Count(count, "object is", "objects are"),
			first.Key,
			first.Start,
			first.End-1,
			first.Topic,
			first.Partition)
		fix := "a broker that still has the records now uploads them again; if the next `ottla doctor` still " +
			"reports this, " + condition.New(condition.RemoteDataLost, what).Fix
		found = append(found, Problem{Bad, what, fix})
	}
	return found
}
