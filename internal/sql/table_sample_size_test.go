package sql_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/sql"
)

// samplingSource applies Request.Sampling to a topic with one partition.
type samplingSource struct{ *memorySource }

func (s samplingSource) Open(ctx context.Context, req sql.Request) (sql.Reader, error) {
	req.Tail = req.Sampling.Records
	req.Latest = true
	return s.memorySource.Open(ctx, req)
}

func TestASampleOfLargeRecordsIsSmallAndHasTheNewest(t *testing.T) {
	for _, c := range []struct{ size, least, most int }{{100, 1000, 1000}, {20_000, 200, 300}, {100_000, 100, 130}} {
		value := fmt.Appendf(nil, `{"a":%q}`, strings.Repeat("x", c.size))
		records := jsonTopic(strings.Fields(strings.Repeat(`{"newest":1} `, 1000))...)
		for _, r := range records[:len(records)-1] {
			r.Value = value
		}
		source := samplingSource{&memorySource{topics: topics{"t": records}}}
		sample, err := sql.Sample{}.Extended(t.Context(), "t", sql.Options{Source: source})
		must(t, err)
		if read := int(source.polled.Load()); read < c.least || read > c.most || len(sample.Columns()) != 2 {
			t.Errorf("%d bytes each: read %d records, and found %v", c.size, read, sample.Columns())
		}
	}
}
