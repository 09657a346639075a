// Package health finds the problems of a cluster, for `ottla cluster health`, `ottla doctor` and the console. Each
// result is a finding.Finding with a level and a suggested fix.
//
// [Problems] and [RestartCheck] send no requests: they judge the snapshot that admin.Client.InspectCluster has read.
// [Diagnose] adds the slower checks in doctor*.go, which read disks, groups, transactions and the topics of the
// services. A check that cannot run, for example without the necessary ACL, is reported as skipped, so that silence
// never passes for health.
//
// To run the main tests of this package:
//
//	go test ./internal/client/health ./internal/cli ./internal/node
package health
