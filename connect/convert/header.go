package convert

import (
	"context"
	"time"

	"ottla.dev/ottla/connect"
)

// The layouts of Kafka's text for times.
const (
	dateLayout      = "2006-01-02"
	timeLayout      = "15:04:05.000Z"
	timestampLayout = dateLayout + "T" + timeLayout
)

// KeepTextProperty makes SimpleHeaderConverter read each header as a value that it writes with the same bytes.
const KeepTextProperty = "ottla.keep.text"

// SimpleHeader returns Kafka's SimpleHeaderConverter, the default for headers.
func SimpleHeader() connect.Plugin[connect.Converter] {
	return connect.Plugin[connect.Converter]{
		Class: "org.apache.kafka.connect.storage.SimpleHeaderConverter",
		// Unlike in Kafka, text that only starts with a value, such as "12:30", stays a string, and a time before 1970 keeps
		// its date. Bytes that are not UTF-8 are kept, and an array or map of mixed types has no schema.
		Doc: "The default converter of headers. It writes values as text, and infers their types when reading. " +
			"Unlike Kafka's, it reads `007` as text, and rounds no number.",
		Config: connect.ConfigDef{converterType(), {
			Name: KeepTextProperty, Type: connect.PropertyBoolean, Default: "false",
			Doc: "Read a header as a string if its inferred value would be written differently, such as `TRUE` or `1e3`. " +
				"The S3 sink makes `true` the default.",
		}},
		New: func(env connect.Env) (connect.Converter, error) {
			return &headerConverter{inference: newInference(), keepText: env.Config.Bool(KeepTextProperty)}, nil
		},
	}
}

// maxRecentHeader is the size of the largest header whose value is kept for later records.
const maxRecentHeader = 256

type headerConverter struct {
	inference *inference
	keepText  bool
	// recent has the latest distinct headers, because all change events of a task repeat the same four.
	recent [8]parsedHeader
	oldest int
}

type parsedHeader struct {
	text string
	typed
}

func (*headerConverter) Encode(_ context.Context, _ connect.Target, _ *connect.Schema, value any) ([]byte, error) {
	if value == nil {
		return nil, nil
	}
	return AppendText([]byte{}, value), nil
}

func (*headerConverter) AppendEncoded(
	_ context.Context, dst []byte, _ connect.Target, _ *connect.Schema, value any,
) ([]byte, error) {
	return AppendText(dst, value), nil
}

// CopiesInput declares to the worker that decoded values do not refer to the input, which it may then overwrite.
func (*headerConverter) CopiesInput() {}

func (c *headerConverter) Decode(_ context.Context, _ connect.Target, data []byte) (*connect.Schema, any, error) {
	if data == nil {
		return nil, nil, nil
	}
	for i := range c.recent {
		if h := &c.recent[i]; h.schema != nil && h.text == string(data) {
			return h.schema, h.value, nil
		}
	}
	text := string(data)
	schema, value := c.inference.parse(text)
	if _, isText := value.(string); c.keepText && !isText && (value == nil || string(AppendText(nil, value)) != text) {
		schema = &c.inference.scalars[connect.TypeString]
		value = text
	}
	if len(text) <= maxRecentHeader {
		c.recent[c.oldest] = parsedHeader{text, typed{schema, value}}
		c.oldest = (c.oldest + 1) % len(c.recent)
	}
	return schema, value, nil
}

// AppendText appends a value as SimpleHeaderConverter writes it.
func AppendText(dst []byte, value any) []byte {
	switch v := value.(type) {
	case time.Time:
		layout := timestampLayout
		if millis := v.UnixMilli(); millis >= 0 && millis < millisPerDay {
			layout = timeLayout
		} else if millis%millisPerDay == 0 {
			layout = dateLayout
		}
		return v.UTC().AppendFormat(dst, layout)
	case []any:
		dst = append(dst, '[')
		for i, element := range v {
			dst = appendNested(comma(dst, i), element)
		}
		return append(dst, ']')
	case connect.Map:
		dst = append(dst, '{')
		for i, e := range v {
			dst = appendNested(append(appendNested(comma(dst, i), e.Key), ':'), e.Value)
		}
		return append(dst, '}')
	case *connect.Struct:
		if v == nil {
			break
		}
		dst = append(dst, '{')
		for i, f := range v.Schema.Fields {
			field := v.Values[i]
			if field == nil {
				field = f.Schema.Default
			}
			dst = appendNested(append(appendNested(comma(dst, i), f.Name), ':'), field)
		}
		return append(dst, '}')
	}
	return AppendString(dst, value)
}

func appendNested(dst []byte, value any) []byte {
	switch v := value.(type) {
	case []byte:
		return appendBase64(dst, v)
	case string:
		dst = append(dst, '"')
		for i := range len(v) {
			if v[i] == '"' || v[i] == '\\' {
				dst = append(dst, '\\')
			}
			dst = append(dst, v[i])
		}
		return append(dst, '"')
	}
	return AppendText(dst, value)
}
