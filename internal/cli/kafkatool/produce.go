package kafkatool

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client"
	"ottla.dev/ottla/internal/client/clientfile"
	"ottla.dev/ottla/internal/sys/ptr"
	"ottla.dev/ottla/internal/text/java"
	"ottla.dev/ottla/internal/text/textfile"
)

// producerOptions ends with those that tune Java's client and do not change the records.
const producerOptions = `bootstrap-server|broker-list= command-config|producer.config= command-property|producer-property= topic=
	reader-property|property= reader-config= compression-codec? request-required-acks= sync max-block-ms=
	batch-size= timeout= request-timeout-ms= retry-backoff-ms= message-send-max-retries= metadata-expiry-ms=
	max-memory-bytes= max-partition-memory-bytes= socket-buffer-size=`

// ownProperties returns the properties of a console tool's reader or formatter.
func (c *call) ownProperties(kind string) (map[string]string, error) {
	props := make(map[string]string)
	if c.has(kind + "-config") {
		file, err := c.Properties(c.get(kind + "-config"))
		if err != nil {
			return nil, err
		}
		maps.Copy(props, file)
	}
	return props, c.pairs(kind+"-property", props)
}

func isTrue(value string) bool { return strings.EqualFold(strings.TrimSpace(value), "true") }

// recordProperties returns the client properties, and warns of each that would change the records and is not obeyed.
func (c *call) recordProperties(role clientfile.Role) map[string]string {
	for _, warning := range clientfile.Differences(role, c.target.Properties) {
		fmt.Fprintf(c.Err, "Warning: %s\n", warning)
	}
	return c.target.Properties
}

func (c *call) producerOptions() ([]kgo.Opt, error) {
	props := c.recordProperties(clientfile.Producer)
	name := cmp.Or(props["compression.type"], "none")
	if c.has("compression-codec") {
		name = cmp.Or(c.get("compression-codec"), "gzip")
	}
	codec, ok := client.Compression(name)
	if !ok {
		return nil, fmt.Errorf("invalid compression codec %q: expected none, gzip, snappy, lz4 or zstd", name)
	}
	opts := []kgo.Opt{
		kgo.DefaultProduceTopic(c.get("topic")),
		kgo.AllowAutoTopicCreation(),
		kgo.ProducerBatchCompression(codec),
		kgo.RecordDeliveryTimeout(2 * time.Minute),
	}
	if size, err := strconv.ParseInt(props["max.request.size"], 10, 32); err == nil {
		opts = append(
			opts,
			kgo.ProducerBatchMaxBytes(int32(size)),
			kgo.BrokerMaxWriteBytes(max(int32(size), textfile.DefaultMaxRecord)),
		)
	}
	switch acks := cmp.Or(c.get("request-required-acks"), props["acks"], "all"); acks {
	case "all", "-1":
		return opts, nil
	case "1":
		return append(opts, kgo.RequiredAcks(kgo.LeaderAck()), kgo.DisableIdempotentWrite()), nil
	case "0":
		return append(opts, kgo.RequiredAcks(kgo.NoAck()), kgo.DisableIdempotentWrite()), nil
	default:
		return nil, fmt.Errorf("invalid acks %q: expected all, 1 or 0", acks)
	}
}

func (c *call) produce(ctx context.Context) error {
	if !c.has("topic") {
		return errors.New(`missing required argument "[topic]"`)
	}
	props, err := c.ownProperties("reader")
	if err != nil {
		return err
	}
	parse, err := lineParser(props)
	if err != nil {
		return err
	}
	if err := c.connect(ctx, time.Duration(c.number("max-block-ms", 32, 0))*time.Millisecond); err != nil {
		return err
	}
	opts, err := c.producerOptions()
	if err != nil {
		return err
	}
	client, err := c.target.Client(opts...)
	if err != nil {
		return err
	}
	defer client.Close()
	var failure atomic.Pointer[error]
	sending := context.WithoutCancel(ctx) // lines that were entered before Ctrl-C are still sent
	err = c.readLines(ctx, func(line string) error {
		r, err := parse(line)
		if err != nil {
			return err
		}
		client.Produce(sending, r, func(_ *kgo.Record, err error) {
			if err != nil {
				failure.CompareAndSwap(nil, new(fmt.Errorf("error when sending a message to topic %s: %w",
					c.get("topic"), err)))
			}
		})
		if c.has("sync") || c.Terminal {
			_ = client.Flush(ctx) // a failure is in failure
		}
		return ptr.Deref(failure.Load())
	})
	if ctx.Err() != nil {
		var cancel context.CancelFunc
		sending, cancel = context.WithTimeout(sending, 5*time.Second)
		defer cancel()
	}
	flushErr := client.Flush(sending)
	return cmp.Or(ptr.Deref(failure.Load()), err, flushErr)
}

// readLines calls f for each line of the input, until its end or an interrupt.
func (c *call) readLines(ctx context.Context, f func(line string) error) error {
	lines := bufio.NewScanner(c.In)
	lines.Buffer(nil, textfile.DefaultMaxRecord)
	lines.Split(splitLines())
	for n := 1; ; n++ {
		if c.Terminal {
			fmt.Fprint(c.Out, ">")
		}
		if !lines.Scan() || ctx.Err() != nil {
			break
		}
		if err := f(lines.Text()); err != nil {
			return fmt.Errorf("line %d: %w", n, err)
		}
	}
	if ctx.Err() != nil {
		return nil //nolint:nilerr // an interrupt is the normal end of typed input
	}
	return lines.Err()
}

// splitLines splits at LF, CR LF and CR, as Java's BufferedReader does.
func splitLines() bufio.SplitFunc {
	afterCR := false
	return func(data []byte, atEOF bool) (int, []byte, error) {
		skip := 0
		if afterCR && len(data) > 0 && data[0] == '\n' {
			skip = 1
		}
		if at := bytes.IndexAny(data[skip:], "\r\n"); at >= 0 {
			afterCR = data[skip+at] == '\r'
			return skip + at + 1, data[skip : skip+at], nil
		}
		if atEOF && len(data) > skip {
			return len(data), data[skip:], nil
		}
		return 0, nil, nil
	}
}

// lineParser returns the function that makes a record of a line: headers, key and value, in this order.
func lineParser(props map[string]string) (func(line string) (*kgo.Record, error), error) {
	headerSeparator, err := java.Search(cmp.Or(props["headers.separator"], ","))
	if err != nil {
		return nil, fmt.Errorf("headers.separator: %w", err)
	}
	null, hasNull := props["null.marker"]
	nullable := func(text string) []byte {
		if hasNull && text == null {
			return nil
		}
		return append([]byte{}, text...)
	}
	lenient := isTrue(props["ignore.error"])
	return func(line string) (*kgo.Record, error) {
		r := new(kgo.Record)
		if isTrue(props["parse.headers"]) {
			headers, rest, ok := strings.Cut(line, cmp.Or(props["headers.delimiter"], "\t"))
			if !ok && !lenient {
				return nil, errors.New("no headers delimiter found")
			}
			if ok {
				line = rest
			}
			for _, pair := range headerSeparator.Split(headers, -1) {
				if !ok || nullable(headers) == nil {
					break
				}
				key, value, hasValue := strings.Cut(pair, cmp.Or(props["headers.key.separator"], ":"))
				if !hasValue && !lenient || nullable(key) == nil {
					return nil, fmt.Errorf("no header key found in pair '%s'", pair)
				}
				r.Headers = append(r.Headers, kgo.RecordHeader{Key: key})
				if hasValue {
					r.Headers[len(r.Headers)-1].Value = nullable(value)
				}
			}
		}
		if isTrue(props["parse.key"]) {
			if key, rest, ok := strings.Cut(line, cmp.Or(props["key.separator"], "\t")); ok {
				r.Key = nullable(key)
				line = rest
			} else if !lenient {
				return nil, errors.New("no key separator found")
			}
		}
		r.Value = nullable(line)
		return r, nil
	}, nil
}
