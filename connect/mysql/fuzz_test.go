package mysql

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/mysql/internal/ddl"
)

// counter is a worker that only counts records.
type counter struct {
	connect.SourceTask
	records int
}

func (c *counter) Emit(context.Context, *connect.SourceRecord) error {
	c.records++
	return nil
}
func (*counter) Advance(connect.Position)   {}
func (*counter) Reject(string, error) error { return nil }

// fuzzColumns are a definition, its type code and metadata in a table map event, and a value.
func fuzzColumns() [][4]string {
	return [][4]string{
		{"int", "03", "", "01000000"},
		{"year", "0d", "", "01"},
		{"bit(9)", "10", "0101", "0103"},
		{"double", "05", "08", "000000000000f03f"},
		{"decimal(14,4)", "f6", "0e04", "7ef204c72dfb2d"},
		{"date", "0a", "", "5dd00f"},
		{"time(2)", "13", "02", "7ffffece"},
		{"time", "0b", "", "25d8ff"},
		{"datetime", "12", "00", "99a5443105"},
		{"timestamp(3)", "11", "03", "0000000104b0"},
		{"varchar(9) CHARSET utf16", "0f", "1200", "0161"},
		{"enum('a')", "fe", "f701", "01"},
		{"set('a')", "fe", "f801", "01"},
		{"binary(3)", "fe", "fe03", "0161"},
		{"vector(1)", "f2", "01", "040000803f"},
		{"point", "ff", "01", "19" + strings.Repeat("00", 25)},
		{"json", "f5", "01", "0d0001000c000b00010005feff61"},
		{"json", "f5", "01", "070ff60403028132"},
		{"json", "f5", "01", "0b0f0c080000000531449919"},
		{"json", "f5", "01", "090b0100000000000000"},
	}
}

// frame returns the packet of an event.
func frame(kind byte, body []byte) []byte {
	le := binary.LittleEndian
	size := uint32(headerBytes + len(body))
	packet := append(le.AppendUint32(nil, size+1), 0, 1, 0, 0, 0, kind, 1, 0, 0, 0)
	return append(append(le.AppendUint32(le.AppendUint32(packet, size), 1000), 0, 0), body...)
}

// FuzzEvents checks that any event, table map and rows end in records or an error.
func FuzzEvents(f *testing.F) {
	const number = "010000000000" + "0100"
	unhex := func(text string) []byte { return must(hex.DecodeString(text)) }
	begin := append(make([]byte, 14), "BEGIN"...)
	columns := fuzzColumns()
	settings := testSettings(f, map[string]string{"include.query": "true", historyPrefix + "ddl.filter": "(?s).*"}) // FuzzApply covers statements
	env := connect.Env{Config: settings.cfg, Log: slog.New(slog.DiscardHandler)}
	decode := func(ctx context.Context, column, kind byte, other, tableMap, rows []byte) int {
		worker := &counter{}
		t := &task{
			settings:     settings,
			env:          env,
			worker:       worker,
			emitter:      cdc.NewEmitter(settings.Settings, "mysql", env, worker),
			sourceSchema: sourceSchema("mysql"),
			history:      &history{},
		}
		t.variables = variables{"gtid_mode": "ON"}
		t.dictionary.dial = func() (*conn, error) { return nil, errors.New("there is no server") }
		t.resetCatalog()
		_, _ = t.catalog.Apply(ddl.Statement{SQL: "CREATE TABLE d.t (c " + columns[int(column)%len(columns)][0] + ")"})
		s := &stream{
			task:     t,
			source:   t.newSourceBlock(offset{}, cdc.SnapshotFalse),
			numbers:  map[uint64]*mapping{},
			mappings: map[cdc.TableID]*mapping{},
		}
		packets := bytes.Join(
			[][]byte{
				frame(kind, other),
				frame(eventQuery, begin),
				frame(eventTableMap, tableMap),
				frame(eventWrite+column>>6%3, rows),
				frame(eventXID, nil),
			},
			nil,
		)
		s.log = &binlog{message: message{in: bufio.NewReader(bytes.NewReader(packets))}}
		defer s.log.close()
		for {
			if e, err := s.log.next(); err != nil || s.handle(ctx, e) != nil {
				return worker.records
			}
		}
	}
	kinds := []byte{
		eventGTID, eventTaggedGTID, eventAnonymousGTID, eventQuery, eventRowsQuery, eventRotate, eventFormat,
		eventXAPrepare,
	}
	for i, c := range columns {
		tableMap := unhex(
			number + "016400017400" + "01" + c[1] + hex.EncodeToString([]byte{byte(len(c[2]) / 2)}) + c[2] + "01")
		rows := unhex(number + "0200" + "010100" + c[3])
		if n := decode(f.Context(), byte(i), eventHeartbeat, nil, tableMap, rows); n != 1 {
			f.Errorf("the seed of %s gives %d records", c[0], n)
		}
		f.Add(byte(i), kinds[i%len(kinds)], make([]byte, 56), tableMap, rows)
	}
	// A scale above the precision, and a decimal without digits in JSON.
	f.Add(byte(4), byte(0), []byte{}, unhex(number+"016400017400"+"01f6020109"),
		unhex(number+"0200"+"010100"+"80000000"))
	f.Add(byte(17), byte(0), []byte{}, unhex(number+"016400017400"+"01f50101"),
		unhex(number+"0200"+"010100"+"050ff6020000"))
	f.Fuzz(func(t *testing.T, column, kind byte, other, tableMap, rows []byte) {
		if kind == eventPayload { // the events in it may claim 1 GiB each
			t.Skip()
		}
		decode(t.Context(), column, kind, other, tableMap, rows)
	})
}
