package api

import (
	"reflect"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/sys/metric"
)

// errorCounter maintains the metric ottla_request_errors_total.
//
// Error codes can be at any depth of a response: OffsetCommit, for example, has one for each partition of each topic.
// So that no handler has to count its own errors, call.reply passes every response to each, which finds the fields
// named ErrorCode by reflection. It skips the partition errors of Metadata. Produce and Fetch encode their own
// responses, and report their errors themselves.
type errorCounter struct {
	errors *prometheus.CounterVec
	// places caches, by API key, the positions of the error code fields in the response. It is
	// filled on first use.
	places [lastKey + 1]atomic.Pointer[errorPlace]
}

func newErrorCounter(m *metric.Registry) *errorCounter {
	return &errorCounter{
		errors: m.Counter("ottla_request_errors_total",
			"Number of error codes in responses. A response can have one for each topic, partition or other item in the request.",
			"api", "error"),
	}
}

// add counts one error.
func (f *errorCounter) add(key, code int16) {
	f.errors.WithLabelValues(kmsg.NameForKey(key), kerr.TypedErrorForCode(code).Message).Inc()
}

// each calls found for each error in a response.
func (f *errorCounter) each(resp kmsg.Response, found func(failure)) {
	key := resp.Key()
	v := reflect.ValueOf(resp).Elem()
	if key < 0 || int(key) >= len(f.places) {
		return
	}
	at := f.places[key].Load()
	// Two goroutines may both get here. They compute the same result, so no lock is needed.
	if at == nil {
		at = findErrors(v.Type())
		f.places[key].Store(at)
	}
	at.walk(v, failure{}, found)
}

// walk finds the errors in a struct. within has the topic of the enclosing structs.
func (at *errorPlace) walk(v reflect.Value, within failure, found func(failure)) {
	failed := at.code >= 0 && v.Field(at.code).Int() != 0
	if !failed && len(at.lists) == 0 {
		return
	}
	if at.topic >= 0 {
		within.topic = textOf(v.Field(at.topic))
	}
	if at.topicID >= 0 {
		within.topicID = *v.Field(at.topicID).Addr().Interface().(*[16]byte)
	}
	if failed {
		f := within
		f.code = int16(v.Field(at.code).Int())
		if at.message >= 0 {
			f.message = textOf(v.Field(at.message))
		}
		found(f)
	}
	for _, l := range at.lists {
		list := v.Field(l.field)
		for i := range list.Len() {
			l.walk(list.Index(i), within, found)
		}
	}
}

// textOf returns the value of a string or *string field, or "" for nil.
func textOf(v reflect.Value) string {
	if v = reflect.Indirect(v); v.Kind() != reflect.String {
		return ""
	}
	return v.String()
}

// errorPlace describes the positions of the error code fields in a response struct.
type errorPlace struct {
	// The indexes of the fields ErrorCode, ErrorMessage, Topic and TopicID, or -1.
	code, message, topic, topicID int

	lists []errorList
}

// errorList is a slice field whose elements contain error codes.
type errorList struct {
	field int
	*errorPlace
}

// findErrors locates the error codes in a struct type. It omits slices without any, so that walk does not visit their
// elements.
func findErrors(t reflect.Type) *errorPlace {
	at := &errorPlace{code: -1, message: -1, topic: -1, topicID: -1}
	for i := range t.NumField() {
		switch f := t.Field(i); {
		case f.Name == "ErrorCode" && f.Type.Kind() == reflect.Int16:
			at.code = i
		case f.Name == "ErrorMessage":
			at.message = i
		case f.Name == "Topic":
			at.topic = i
		case f.Name == "TopicID" && f.Type == reflect.TypeFor[[16]byte]():
			at.topicID = i
		case t == reflect.TypeFor[kmsg.MetadataResponseTopic]():
			// A Metadata response for all topics can have 100,000 partitions. Checking each one for
			// errors would add 50% to the cost of encoding them.
		case f.Type.Kind() == reflect.Slice && f.Type.Elem().Kind() == reflect.Struct:
			if in := findErrors(f.Type.Elem()); in.code >= 0 || len(in.lists) > 0 {
				at.lists = append(at.lists, errorList{i, in})
			}
		}
	}
	return at
}
