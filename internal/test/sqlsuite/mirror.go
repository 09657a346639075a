package sqlsuite

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql"
)

// Mirror returns a declared table without a key, and the records that give it the rows of t.
func (t Table) Mirror() (sql.Table, []*kgo.Record, error) {
	declared := sql.Table{Name: t.Name, Topic: t.Name}
	if len(t.Columns) == 0 {
		return declared, nil, fmt.Errorf("table %s has no columns", t.Name)
	}
	types := make([]value.Type, len(t.Columns))
	for i, name := range t.Columns {
		var err error
		if types[i], err = value.ParseType(t.Types[i]); err != nil {
			return declared, nil, err
		}
		declared.Columns = append(declared.Columns, sql.TableColumn{Name: name, Type: types[i].String(), Quoted: true})
	}

	records := make([]*kgo.Record, len(t.Rows))
	for offset, row := range t.Rows {
		var members []string
		var kinds []byte
		for i, cell := range row {
			name := string(value.AppendQuoted(nil, t.Columns[i]))
			switch {
			case cell == Null:
			case types[i].Kind == value.Bigint:
				members = append(members, name+":"+cell)
			case types[i].IsJSON():
				members = append(members, name+":"+cell)
				document, _ := value.ParseJSONB(cell) // a table with other text does not read back
				// As in a record of INSERT, json has no kinds that would replace its spelling.
				if types[i] != value.TypeJSON() || document.IsJSONNull() {
					kinds = value.AppendMemberKinds(kinds, 0, t.Columns[i], document)
				}
			default:
				members = append(members, name+":"+string(value.AppendQuoted(nil, cell)))
			}
		}
		records[offset] = &kgo.Record{
			Topic:     t.Name,
			Offset:    int64(offset),
			Timestamp: time.UnixMilli(0),
			Value:     []byte("{" + strings.Join(members, ",") + "}"),
		}
		if len(kinds) > 0 {
			records[offset].Headers = []kgo.RecordHeader{{Key: sql.KindsHeader, Value: append(kinds, '}')}}
		}
	}
	return declared, records, nil
}

// source has topics of one partition, in memory.
type source map[string][]*kgo.Record

func (s source) Topics(context.Context) ([]string, error) { return slices.Sorted(maps.Keys(s)), nil }

func (s source) Open(_ context.Context, req sql.Request) (sql.Reader, error) {
	return &reader{left: s[req.Topic], total: len(s[req.Topic])}, nil
}

type reader struct {
	left  []*kgo.Record
	total int
}

func (*reader) Close() {}

func (r *reader) Extent() (selected, partitions int, offsets int64) { return 1, 1, int64(r.total) }

func (r *reader) Poll(ctx context.Context) (sql.Fetch, error) {
	const fetchRecords = 4096
	records := r.left[:min(fetchRecords, len(r.left))]
	r.left = r.left[len(records):]
	return sql.Fetch{
		Records:    records,
		Remaining:  int64(len(r.left)),
		Partitions: []sql.PartitionState{{Active: true}},
	}, ctx.Err()
}
