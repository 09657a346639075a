package width_test

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"
)

// requestBytes is about the size of a request that writes records.
const requestBytes = 200_000

// call sends a request to the REST proxy, and returns the body of its response.
func (j job) call(method, path, embedded, body string) []byte {
	req, err := http.NewRequestWithContext(j.tb.Context(), method, "http://"+j.addrs.REST+path, strings.NewReader(body))
	check(j.tb, err)
	req.Header.Set("Content-Type", "application/vnd.kafka."+embedded+"v2+json")
	resp, err := http.DefaultClient.Do(req)
	check(j.tb, err)
	defer resp.Body.Close()
	content, err := io.ReadAll(resp.Body)
	check(j.tb, err)
	if resp.StatusCode >= http.StatusMultipleChoices {
		j.tb.Fatalf("%s %s: %s: %.300s", method, path, resp.Status, content)
	}
	return content
}

// postRecords returns the node's time for writing the table through the REST proxy.
func (j job) postRecords() cost {
	j.create(j.scratch(), j.data)
	schema := ""
	if j.format != "json" {
		text, err := os.ReadFile(j.schema(j.data))
		check(j.tb, err)
		schema = fmt.Sprintf(`"value_schema":%q,`, text)
	}
	lines := readLines(j.tb, j.input)
	before := j.cpu()
	for some := range slices.Chunk(lines, 1+requestBytes/len(lines[0])) {
		values := strings.ReplaceAll(strings.Join(some, `},{"value":`), "\n", "")
		j.call("POST", "/topics/"+j.scratch(), j.format+".", `{`+schema+`"records":[{"value":`+values+`}]}`)
	}
	c := cost{CPU: j.cpu() - before}
	j.checkWritten()
	return c
}

// pollRecords returns the node's time for reading the table through the REST proxy.
func (j job) pollRecords() cost {
	group := fmt.Sprint("/consumers/run-", time.Now().UnixNano())
	instance := group + "/instances/only"
	before := j.cpu()
	j.call("POST", group, "", `{"name":"only","format":"`+j.format+`","auto.offset.reset":"earliest"}`)
	j.call("POST", instance+"/subscription", "", `{"topics":["`+j.table+`"]}`)
	for read, deadline := 0, time.Now().Add(*limit); read < j.want.Count; {
		if time.Now().After(deadline) {
			return cost{j.cpu() - before, true}
		}
		read += bytes.Count(j.call("GET", instance+"/records?timeout=1000", "", ""), []byte(`"offset":`))
	}
	j.call("DELETE", instance, "", "")
	return cost{CPU: j.cpu() - before}
}
