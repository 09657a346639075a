// Package reportop defines the operation with which `ottla bug-report` reads the version, settings, metrics and
// profiles of a node, and the one with which `ottla cluster events` reads its history. They travel over the Kafka
// listeners, so they need no port of their own and the ACLs apply.
//
// To run the main tests of this package:
//
//	go test ./internal/test/commands -run BugReport
package reportop

import "time"

// Operation takes a Request, and responds with a Response. A broker passes a request for a dedicated controller on to
// that controller, because clients usually cannot reach it.
const Operation = "node.report"

// MaxCPUTime limits a CPU profile, during which the connection sends no other response.
const MaxCPUTime = time.Minute

// An Item is one thing that a node reports.
type Item string

// The items. The profiles have the format of pprof, and hold only stack traces and counts.
const (
	Version    Item = "version"   // text; needs Describe on the cluster
	Metrics    Item = "metrics"   // Prometheus's text format; needs Describe
	Settings   Item = "settings"  // Response.Settings; needs DescribeConfigs
	Goroutines Item = "goroutine" // each profile needs Alter
	Heap       Item = "heap"
	CPU        Item = "cpu"
)

// Request names an item of one node.
type Request struct {
	Node    int32         `json:"node"`
	Item    Item          `json:"item"`
	CPUTime time.Duration `json:"cpu_ns,omitempty"`
}

// Response has the requested item.
type Response struct {
	Data     []byte    `json:"data,omitempty"`
	Settings []Setting `json:"settings,omitempty"`
}

// A Setting is an entry of DescribeConfigs.
type Setting struct {
	Name      string `json:"name"`
	Value     string `json:"value"` // empty if Sensitive
	Source    int8   `json:"source"`
	Sensitive bool   `json:"sensitive,omitempty"`
}
