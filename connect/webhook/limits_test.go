package webhook

import (
	"runtime"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/sys/intake"
	"ottla.dev/ottla/internal/test/suite"
)

func arrayOf(element string, size int) string {
	return "[" + strings.Repeat(element+",", size/(len(element)+1)-2) + element + "]"
}

func TestIdleConnectionsDoNotLockOutSenders(t *testing.T) {
	s, _ := start(t, new(kafka), "max.connections", "2")
	for range 5 {
		s.send("")
	}
	contains(t, s.send(post("1"))(), `200 {"records":1}`)
}

func TestDepthAndMemoryAreLimited(t *testing.T) {
	deep := strings.Repeat("[", intake.MaxDepth+1) + strings.Repeat("]", intake.MaxDepth+1)
	s, _ := start(t, new(kafka), "max.body.bytes", "3000000")
	contains(t, s.send(post(deep))(), "levels deep")
	contains(t, s.send(post(arrayOf("{}", 3_000_000)))(), `413 {"records":0,"error":"the request has too many values`)

	s, _ = start(t, new(kafka), "value.format", "bytes")
	contains(t, s.send(post(deep))(), `200 {"records":1}`)
}

func TestEstimateCoversTheDecodedValues(t *testing.T) {
	if !suite.Alone(t) {
		return
	}
	heap := func() int64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}
	d := decoder{format: "json"}
	for _, element := range []string{
		`1`, `"a"`, `{}`, `[[[[1]]]]`, `{"":{"":{"":1}}}`, `{"a":"b","c":"d","e":"f","g":"h","i":"j"}`,
		`{"a":1,"b":1,"c":1,"d":1,"e":1,"f":1,"g":1,"h":1,"i":1}`,
	} {
		body := []byte(arrayOf(element, defaultMaxBody))
		before := heap()
		records, err := d.records(nil, body)
		used := heap() - before
		runtime.KeepAlive(records)
		estimate, _ := d.memory(body)
		if err != nil || used > estimate || estimate > bodyMemory {
			t.Errorf("%s: %d bytes are used and %d estimated; error %v", element, used, estimate, err)
		}
	}
}
