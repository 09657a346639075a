// Gomod drives the Go clients for the tests: franz-go, sarama and segmentio's kafka-go. It is a
// separate module, so that they do not become dependencies of Ottla. Its commands and output match
// those of ../python/client.py:
//
//	gomod LIBRARY produce ADDR FILE TOPIC=CODEC…
//	gomod LIBRARY consume ADDR DIR TOPIC…
//	gomod LIBRARY group ADDR GROUP TOPIC PROTOCOL
//	gomod LIBRARY copy ADDR ID GROUP FROM TO N
//	gomod LIBRARY read ADDR TOPIC LEVEL
//	gomod LIBRARY times ADDR TOPIC
//	gomod LIBRARY errors ADDR SMALL TRIMMED
//	gomod LIBRARY admin ADDR NAME GROUP
package main

import (
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A record is a Kafka record with its partition and offset.
type record struct {
	partition  int32
	offset     int64
	at         time.Time
	key, value []byte
	headers    []header
}

type header struct {
	name  string
	value []byte
}

// A client wraps one client library, connected to one broker.
type client interface {
	produce(topic, codec string, rs []record) error
	consume(topic, level string) ([]record, error)
	// join adds a member to a group. instance is its static instance ID, or "".
	join(group, topic, protocol, instance string) (*member, error)
	static() bool // whether the library supports static members that rejoin
	// offsetFor returns the first offset of partition 0 at or after a time, or -1 if there is none.
	offsetFor(topic string, at time.Time) (int64, error)
	// first returns the value at an offset of partition 0, or the earliest value if that offset was
	// deleted.
	first(topic string, offset int64) (string, error)
	code(err error) int // returns the Kafka error code that caused err
	admin() (admin, error)
}

// A copier is a client that supports transactions.
type copier interface {
	copy(id, group, from, to string, n int) error
}

// An admin describes and changes topics and groups.
type admin interface {
	create(topic string, partitions, replicas int) (bool, error) // false if the topic already exists
	topics() ([]string, error)
	partitions(topic string) (int, error)
	groups() ([]string, error)
	state(group string) (string, error)
	forget(group string) error
	delete(topic string) error
	close() error
}

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "gomod:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	if len(args) < 4 {
		return errors.New("want LIBRARY VERB ADDR ARGUMENT…; see main.go")
	}
	library := args[0]
	verb := args[1]
	addr := args[2]
	args = args[3:]
	var cl client
	switch library {
	case "franz-go":
		cl = franzClient{addr}
	case "sarama":
		cl = saramaClient{addr}
	case "segmentio":
		cl = segmentClient{addr}
	default:
		return fmt.Errorf("no library %s", library)
	}
	switch {
	case verb == "produce":
		return produce(cl, args[0], args[1:])
	case verb == "consume":
		return consume(cl, args[0], args[1:])
	case verb == "group" && len(args) == 3:
		return groupScenario(cl, args[0], args[1], args[2])
	case verb == "copy" && len(args) == 5:
		n, err := strconv.Atoi(args[4])
		if err != nil {
			return err
		}
		c, ok := cl.(copier)
		if !ok {
			return fmt.Errorf("%s has no transactions", library)
		}
		return c.copy(args[0], args[1], args[2], args[3], n)
	case verb == "read" && len(args) == 2:
		return read(cl, args[0], args[1])
	case verb == "times":
		return times(cl, args[0])
	case verb == "errors" && len(args) == 2:
		return errorScenario(cl, args[0], args[1])
	case verb == "admin" && len(args) == 2:
		return administer(cl, args[0], args[1])
	}
	return fmt.Errorf("no verb %s with %d arguments", verb, len(args))
}

func produce(cl client, file string, topics []string) error {
	text, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	var rs []record
	for line := range strings.Lines(string(text)) {
		r, err := parse(strings.TrimSuffix(line, "\n"))
		if err != nil {
			return err
		}
		rs = append(rs, r)
	}
	for _, t := range topics {
		topic, codec, _ := strings.Cut(t, "=")
		if err := cl.produce(topic, codec, rs); err != nil {
			return fmt.Errorf("%s: %w", t, err)
		}
	}
	return nil
}

func parse(line string) (record, error) {
	f := strings.Split(line, "\t")
	partition, err := strconv.Atoi(f[0])
	if err != nil {
		return record{}, err
	}
	at, err := strconv.ParseInt(f[1], 10, 64)
	if err != nil {
		return record{}, err
	}
	r := record{partition: int32(partition), at: time.UnixMilli(at), key: blob(f[2]), value: blob(f[3])}
	if f[4] != "" {
		for _, h := range strings.Split(f[4], ",") {
			name, value, _ := strings.Cut(h, "=")
			r.headers = append(r.headers, header{name, blob(value)})
		}
	}
	return r, nil
}

func blob(s string) []byte {
	if s == "-" {
		return nil
	}
	b, err := hex.DecodeString(s)
	if err != nil {
		panic(err) // the input comes from the tests, so an error here is a bug in a test
	}
	return append([]byte{}, b...)
}

func text(b []byte) string {
	if b == nil {
		return "-"
	}
	return hex.EncodeToString(b)
}

func consume(cl client, dir string, topics []string) error {
	for _, topic := range topics {
		rs, err := cl.consume(topic, "read_uncommitted")
		if err != nil {
			return fmt.Errorf("%s: %w", topic, err)
		}
		slices.SortFunc(rs, func(a, b record) int {
			if a.partition != b.partition {
				return int(a.partition - b.partition)
			}
			return int(a.offset - b.offset)
		})
		var out strings.Builder
		for _, r := range rs {
			headers := make([]string, len(r.headers))
			for i, h := range r.headers {
				headers[i] = h.name + "=" + text(h.value)
			}
			fmt.Fprintf(&out, "%d\t%d\t%d\t%s\t%s\t%s\n",
				r.partition, r.offset, r.at.UnixMilli(), text(r.key), text(r.value), strings.Join(headers, ","))
		}
		if err := os.WriteFile(filepath.Join(dir, topic), []byte(out.String()), 0o644); err != nil {
			return err
		}
	}
	return nil
}

func read(cl client, topic, level string) error {
	rs, err := cl.consume(topic, level)
	if err != nil {
		return err
	}
	values := make([]string, len(rs))
	for i, r := range rs {
		values[i] = string(r.value)
	}
	slices.Sort(values)
	fmt.Println(strings.Join(values, "\n"))
	return nil
}

// times seeks by timestamp. The topic has one partition with ten records r0…r9, with timestamps
// 1000, 1010 … 1090.
func times(cl client, topic string) error {
	offset, err := cl.offsetFor(topic, time.UnixMilli(1035))
	if err != nil {
		return err
	}
	value, err := cl.first(topic, offset)
	if err != nil {
		return err
	}
	late, err := cl.offsetFor(topic, time.UnixMilli(5000))
	fmt.Println(offset, value, map[bool]string{true: "None", false: fmt.Sprint(late)}[late < 0])
	return err
}
