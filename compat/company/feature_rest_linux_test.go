package company_test

import (
	"fmt"
	"io"
	"net/http"
	"strings"
)

// restProxy checks that an application writes and reads over HTTP with its own rights, and keeps its group's offset.
func restProxy() feature {
	const (
		user      = "kiosk"
		topic     = "taps"
		forbidden = "kiosk-secrets"
		instance  = "/consumers/" + user + "/instances/reader"
	)
	tap := func(c *cluster, at stage) {
		value := string(at)
		call := func(want int, method, path, body string) string {
			c.t.Helper()
			status, text := c.callProxy(user, method, path, body)
			if status != want {
				c.t.Fatalf("%s %s: got %d %s, want %d", method, path, status, text, want)
			}
			return text
		}
		records := fmt.Sprintf(`{"records":[{"value":%q}]}`, value)
		call(http.StatusOK, "POST", "/topics/"+topic, records)
		call(http.StatusForbidden, "POST", "/topics/"+forbidden, records)

		call(http.StatusOK, "POST", "/consumers/"+user,
			`{"name":"reader","format":"json","auto.offset.reset":"earliest"}`)
		call(http.StatusNoContent, "POST", instance+"/subscription", `{"topics":["`+topic+`"]}`)
		var got string
		c.eventually(func() error {
			if got = call(http.StatusOK, "GET", instance+"/records", ""); !strings.Contains(got, `"offset"`) {
				return fmt.Errorf("the consumer has returned %s", got)
			}
			return nil
		})
		if strings.Count(got, `"offset"`) != 1 || !strings.Contains(got, value) {
			c.t.Errorf("the group did not continue with %q, but with %s", value, got)
		}
		call(http.StatusOK, "POST", instance+"/offsets", "")
		call(http.StatusNoContent, "DELETE", instance, "")
	}
	return feature{
		name: "the REST proxy",
		old: func(c *cluster) {
			c.run("topic", "create", topic, "--partitions", "1")
			c.run("topic", "create", forbidden)
			c.createApp(user, "--produce", topic, "--consume", topic)
			tap(c, beforeUpgrade)
		},
		mixed: func(c *cluster, upgraded int) { tap(c, duringUpgrade(upgraded)) },
		check: tap,
	}
}

// callProxy sends a request to the REST proxy of the first node, which is upgraded first.
func (c *cluster) callProxy(user, method, path, body string) (status int, text string) {
	c.t.Helper()
	const jsonRecords = "application/vnd.kafka.json.v2+json"
	url := "https://" + c.nodes[0].address(restPort) + path
	r, err := http.NewRequestWithContext(c.t.Context(), method, url, strings.NewReader(body))
	check(c.t, err)
	r.SetBasicAuth(user, c.password(user))
	r.Header.Set("Content-Type", jsonRecords)
	if method == http.MethodGet {
		r.Header.Set("Accept", jsonRecords)
	}
	resp, err := c.httpClient().Do(r)
	check(c.t, err)
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	check(c.t, err)
	return resp.StatusCode, string(data)
}
