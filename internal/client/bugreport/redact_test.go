package bugreport

import (
	"fmt"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/health"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/text/finding"
)

func TestRedactText(t *testing.T) {
	const scheme = "s3://"
	for text, want := range map[string]string{
		scheme + "key:se/cr@et@bucket/path":                   scheme + "[hidden]@bucket/path",
		"GET https://host/c?sv=1&sig=secret failed":           "GET https://host/c?[hidden] failed",
		`Module required username="a" password = "b \" c";`:   `Module required username="a" password = [hidden];`,
		`Module required user_ann='a b';`:                     `Module required user_ann=[hidden];`,
		"Server=db;Pwd=secret;AccountKey=abc==":               "Server=db;Pwd=[hidden];AccountKey=[hidden]",
		"options=a,password=b":                                "options=a,password=[hidden]",
		"A://n1:9092,B://n1:9093 has min.insync.replicas=2 .": "A://n1:9092,B://n1:9093 has min.insync.replicas=2 .",
	} {
		if got := redactText(text); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestRedactTheRecordInAFailedTask(t *testing.T) {
	task := condition.Part{
		Kind: condition.Task, Name: "export-0", State: condition.Failed,
		Cause: `cannot convert "PLANTED"`, Detail: "PLANTED", Fix: "skip PLANTED",
	}
	problem, _ := task.Condition()
	cluster := &admin.Cluster{
		Brokers: []admin.Broker{{ID: 1, State: "live"}},
		Nodes: []admin.NodeState{{ID: 1, Report: &condition.Report{
			Node: 1, Parts: []condition.Part{task}, Conditions: []finding.Finding{problem},
		}}},
	}
	hideCausesOfJobs(cluster.Nodes)
	problems := fmt.Sprint(health.Problems(cluster))
	if all := problems + fmt.Sprint(cluster.PartList()); strings.Contains(all, "PLANTED") {
		t.Errorf("the record is in %s", all)
	}
	if !strings.Contains(problems, "export-0") {
		t.Errorf("the failure is missing from %s", problems)
	}
}
