package bugreport

import (
	"fmt"
	"regexp"
	"slices"
	"sync"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/text/secret"
)

// This file keeps secrets and records out of a report. It runs in the command and not in the nodes, so that it also
// covers the nodes of Apache Kafka.

const hidden = secret.Hidden

func lazyPattern(text string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(text) })
}

var (
	// A password may contain an unescaped / or @, so urlLogin extends to the last @.
	urlLogin = lazyPattern(`://[^\s"]*@`)
	// urlQuery matches the parameters of a URL, such as the signature of a shared access URL.
	urlQuery = lazyPattern(`(://[^\s"?]*\?)[^\s"]+`)
	// assignment matches NAME=VALUE as in a JAAS line or a connection string.
	assignment = lazyPattern(`([\w.-]+)(\s*=\s*)("(?:[^"\\]|\\.)*"|'[^']*'|[^\s;&]+)`)
	// harmlessProperty matches the names of the connector properties that select code, topics, tables and limits.
	harmlessProperty = lazyPattern(`^(name|topics?|topics\.regex|transforms|predicates)$|` +
		`(^|\.)(class|converter|type|mode|format|tolerance|topic|max|ms|bytes|size|enabled?|(in|ex)clude\.list)$|` +
		`^topic\.prefix$`)
)

func redactURLs(text string) string {
	text = urlLogin().ReplaceAllString(text, "://"+hidden+"@")
	return urlQuery().ReplaceAllString(text, "${1}"+hidden)
}

// redactText hides the secrets that a value or a message quotes.
func redactText(text string) string { return secret.Mask(redactAssignments(redactURLs(text))) }

func redactAssignments(text string) string {
	return assignment().ReplaceAllStringFunc(text, func(match string) string {
		parts := assignment().FindStringSubmatch(match)
		if secret.Cautious(parts[1]) {
			return parts[1] + parts[2] + hidden
		}
		return parts[1] + parts[2] + redactAssignments(parts[3]) // as in options=a,password=b
	})
}

// redactMetrics hides the secrets of URLs in labels.
func redactMetrics(text []byte) []byte { return []byte(redactURLs(string(text))) }

// redactTree applies redactText to the strings of a decoded JSON value.
func redactTree(tree any) any {
	switch v := tree.(type) {
	case string:
		return redactText(v)
	case []any:
		for i := range v {
			v[i] = redactTree(v[i])
		}
	case map[string]any:
		for key := range v {
			v[key] = redactTree(v[key])
		}
	}
	return tree
}

func revealsNothing(value string) bool { return value == "" || value == "true" || value == "false" }

// redactSetting returns the value of a node's or a topic's setting. A node marks its secrets and the properties that
// it does not know as sensitive, and sends no value for them.
func redactSetting(name, value string, isSensitive bool) string {
	if isSensitive || secret.Cautious(name) && !revealsNothing(value) {
		return hidden
	}
	return redactText(value)
}

// redactConnector keeps only the values that are known to be harmless. A plugin can give a secret any name, and a query
// or a request body can have one in any place.
func redactConnector(config map[string]string) map[string]string {
	kept := make(map[string]string, len(config))
	for name, value := range config {
		kept[name] = redactSetting(name, value, !harmlessProperty().MatchString(name) && !revealsNothing(value))
	}
	return kept
}

// hideCausesOfJobs removes the messages of connectors, views and tables, which may quote the record that has failed.
func hideCausesOfJobs(nodes []admin.NodeState) {
	jobs := []condition.PartKind{condition.Connector, condition.Task, condition.View, condition.Table}
	for _, n := range nodes {
		if n.Report == nil {
			continue
		}
		for i := range n.Report.Parts {
			p := &n.Report.Parts[i]
			if !slices.Contains(jobs, p.Kind) {
				continue
			}
			// The node also lists the problem of a part as a condition.
			if problem, ok := p.Condition(); ok {
				n.Report.Conditions = slices.DeleteFunc(n.Report.Conditions, func(c finding.Finding) bool {
					return c == problem
				})
			}
			p.Detail = ""
			if p.Cause != "" || p.Fix != "" {
				p.Cause = hidden
				p.Fix = fmt.Sprintf("%s shows the message, which may quote a record", finding.Ottla("cluster health"))
			}
		}
	}
}
