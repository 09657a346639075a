package topics_test

import (
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/consoletest"
	"ottla.dev/ottla/internal/test/suite"
)

const changeEvent = `{"before":{"id":1,"state":"open"},"after":{"id":1,"state":"paid"},"source":{},"op":"u"}`

// searchFor returns the results of a search in the topic orders.
func searchFor(b *consoletest.Browser, filter, parameters string) *consoletest.Page {
	page := b.Get("/topics/orders?filter=" + url.QueryEscape(filter) + parameters)
	return b.Get(page.Find(`data-stream="([^"]*)"`)[0])
}

func TestSearchAndDecoding(t *testing.T) {
	b, _ := orders(t, 0)
	produce := func(partition int32, key, value string) {
		r := &kgo.Record{Topic: "orders", Partition: partition, Key: []byte(key), Value: []byte(value)}
		must(t, b.Kafka.ProduceSync(t.Context(), r).FirstErr())
	}
	produce(0, "\x00\x00\x00\x00\x00\x00\x00\x0a", `{"id":7,"city":"Oslo","n":2,"zip":"01234"}`)
	produce(0, "\x00\x00\x00\x00\x00\x00\x00\x10", `{"id":8,"city":"Z\u00fcrich","n":2,"zip":"1234"}`)
	produce(0, "log", "\x1b[31mERROR\x1b[0m payment 4711 failed")
	produce(1, "array", "\x92\x01\xcd\x12\x67")
	produce(2, "change", changeEvent)

	t.Run("matches", func(t *testing.T) {
		for filter, want := range map[string]string{
			"Zürich":                        "1",
			"payment":                       "2",
			"value.city=Oslo AND value.n>1": "0",
			"value.id==7":                   "0",
			"value.city='Oslo'":             "0",
			`value.zip="01234"`:             "0",
			"key=10":                        "0",
		} {
			export := b.Get("/topics/orders/export?partitions=0&skip-unchecked=true&filter=" + url.QueryEscape(filter))
			if got := strings.Join(export.Find(`"offset":(\d+)`), " "); got != want {
				t.Errorf("%s finds [%s], not [%s]", filter, got, want)
			}
		}
	})

	t.Run("no matches are explained", func(*testing.T) {
		b.Get("/topics/orders?filter=value.id%3D%3D7").Has("Understood as value.id = 7")
		b.Get("/topics/orders?filter=value.id%3D%3E7").Has("unknown operator").Lacks("Understood")
		searchFor(b, "paris", "&partitions=0").Has("Complete 0 matches in 3 records")
		searchFor(b, "value.ctiy=Oslo", "&partitions=2").Has("No scanned record has the field value.ctiy")
		searchFor(b, "4711", "&partitions=1").
			Has("Incomplete: some records could not be checked", "Partition 1, offset 0", "unknown format")
		searchFor(b, "4711", "&unchecked=true").Has("1 unchecked record in 5 records", "9201cd1267")
		searchFor(b, "4711", "&partitions=1&value-format=msgpack").Has("Complete 1 match", "[1,4711]")
	})

	t.Run("an export does not lack records unnoticed", func(*testing.T) {
		for _, as := range []string{"", "&as=csv"} {
			b.Get("/topics/orders/export?filter=4711"+as).
				Has("the export would be incomplete", "Partition 1, offset 0").Lacks("payment")
		}
		search := searchFor(b, "4711", "").Has("Export without the unchecked records")
		b.Get(search.Find(`href="([^"]*/export[^"]*)"`)[0]).Has("payment 4711")
		b.Get("/topics/orders/export?filter=4711&unchecked=true").Has("9201cd1267").Lacks("payment")
	})

	t.Run("formats", func(*testing.T) {
		b.Get("/topics/orders").Has("int 16", `update {"id":1,"state":"paid"}`)
		b.Get("/topics/orders?key-format=hex").Has("0000000000000010", "Oslo")
		b.Get("/topics/orders?format=hex").Has("0000000000000010").Lacks("Oslo")
		b.Get("/topics/orders?key-format=xml").Has(`invalid format "xml"`)
		b.Get("/topics/orders/records/2/0").Has(`Before After id 1 1 state changed "open" "paid"`)
	})

	t.Run("download", func(t *testing.T) {
		address := b.URL + "/topics/orders/records/1/0/bytes/value"
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, address, nil)
		must(t, err)
		resp, err := b.Client.Do(req)
		must(t, err)
		defer resp.Body.Close()
		data, err := io.ReadAll(resp.Body)
		must(t, err)
		if string(data) != "\x92\x01\xcd\x12\x67" || resp.Header.Get("Content-Type") != "application/octet-stream" {
			t.Errorf("got %q with the headers %v", data, resp.Header)
		}
	})

	t.Run("committed offsets", func(t *testing.T) {
		var offsets kadm.Offsets
		offsets.AddOffset("orders", 0, 1, -1)
		must(t, b.Kadm.CommitAllOffsets(t.Context(), "billing", offsets))
		b.Await("/topics/__consumer_offsets", "OffsetCommit group=billing")
	})
}

func TestSearchByTimeFindsLateRecords(t *testing.T) {
	b, _ := orders(t, 0)
	record := func(day int, value string) *kgo.Record {
		return &kgo.Record{
			Topic:     "orders",
			Timestamp: time.Date(2020, 1, day, 0, 0, 0, 0, time.UTC),
			Value:     []byte(value),
		}
	}
	records := []*kgo.Record{record(2, "pay a"), record(9, "pay skewed"), record(3, "pay late"), record(1, "pay old")}
	must(t, b.Kafka.ProduceSync(t.Context(), records...).FirstErr())
	const days = "&from=2020-01-02&to=2020-01-03"
	searchFor(b, "pay", days).Has("Complete 2 matches", "pay a", "pay late")
	b.Get("/topics/orders/export?filter=pay"+days).Has("pay a", "pay late").Lacks("skewed", "pay old")

	if !suite.Full() {
		return // the rest needs many records
	}
	records = nil
	for range 100_000 {
		records = append(records, record(9, ""))
	}
	must(t, b.Kafka.ProduceSync(t.Context(), records...).FirstErr())
	b.Get("/topics/orders?filter=pay" + days).Has("Up to 100,003 records follow")
	searchFor(b, "pay", days).Has("Incomplete: some records were left out 1 match")
	searchFor(b, "pay", days+"&late=true").Has("Complete 2 matches")
}
