package task

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/exactvalue"
	"ottla.dev/ottla/internal/text/secret"
)

// The error about a record often quotes its values. It reaches the task's status, the status topic, the log and the
// cluster's health, none of which requires Read on the record's topic. So errors lose the values here, where the task
// still has the records. A dead letter keeps the whole error, because it has the record too, and so does the log with
// errors.log.include.messages=true.

// maxValueDepth ends the walk of a value that contains itself.
const maxValueDepth = 32

// appendTexts appends the texts and numbers in a key or a value.
func appendTexts(texts []string, v any, depth int) []string {
	if depth > maxValueDepth {
		return texts
	}
	switch v := v.(type) {
	case string:
		return append(texts, v)
	case []byte:
		return append(texts, string(v))
	case exactvalue.Value:
		return appendTexts(append(texts, v.Text), v.StandIn, depth+1)
	case int16, int32, int64, float32, connect.Decimal:
		return append(texts, fmt.Sprint(v))
	case float64:
		return append(texts, fmt.Sprint(v), strconv.FormatFloat(v, 'f', -1, 64))
	case *connect.Struct:
		if v == nil || v.Schema == nil {
			break
		}
		fields := map[string]any{}
		for i, field := range v.Schema.Fields[:min(len(v.Schema.Fields), len(v.Values))] {
			fields[field.Name] = v.Values[i]
		}
		return appendTexts(texts, fields, depth)
	case []any:
		for _, element := range v {
			texts = appendTexts(texts, element, depth+1)
		}
	case map[string]any:
		// A change event also has the name of its table, which an error must keep. So have fields such as __table.
		isEvent := v["op"] != nil && v["source"] != nil
		for name, member := range v {
			if isMetadata := isEvent && name == "source" || strings.HasPrefix(name, "__"); !isMetadata {
				texts = appendTexts(texts, member, depth+1)
			}
		}
	}
	return texts
}

func hideRow(message string, key, value any) string {
	return secret.HideRow(message, appendTexts(nil, []any{key, value}, 0))
}

// cause returns the message of Err without the record's values.
func (e *RecordError) cause() string {
	if e.Stage == "KAFKA_PRODUCE" { // these messages are about the topic and the record's size
		return e.Err.Error()
	}
	return hideRow(e.Err.Error(), e.key, e.value)
}

// HideValues returns the message of an error about a record, for a sink that reports such errors itself.
func (*sink) HideValues(r *connect.SinkRecord, cause error) string {
	return hideRow(cause.Error(), r.Key, r.Value)
}

// A hiddenError has the message of an error without the values of some records.
type hiddenError struct {
	message string
	err     error
}

func (e hiddenError) Error() string { return e.message }
func (e hiddenError) Unwrap() error { return e.err }

// withoutValues is for the error of a Put, which does not tell which record has caused it, if any.
func withoutValues(err error, records []*connect.SinkRecord) error {
	if err == nil || errors.As(err, new(*RecordError)) {
		return err
	}
	var texts []string
	for _, r := range records {
		texts = appendTexts(texts, []any{r.Key, r.Value}, 0)
	}
	return hiddenError{secret.HideValues(err.Error(), texts), err}
}
