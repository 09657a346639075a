package sql_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/function"
	"ottla.dev/ottla/internal/sql/pgvalue"
	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/sys/panics"
	"ottla.dev/ottla/internal/test/seed"
	"ottla.dev/ottla/internal/test/suite"
)

// operands has constants of each type at their edges, and the fields of operandRecord, which have no type.
var operands = strings.Split(`NULL | '' | 'a' | '{1,2}' | '{"a":[1]}' | '%s(' | 'day' | 'ë'::text | 'a'::char(3)
 | 'a'::varchar(2) | 'a'::name | 'b'::enum('a','b') | NULL::text | 0 | -1 | 2 | 2147483647 | 1::smallint | NULL::int
 | 9223372036854775807 | -9223372036854775808 | 0.5 | -1e999 | 1e-999 | 0::float8 | -1e308::float8 | 1.5::real | true
 | DATE '0001-01-01' | TIME '24:00' | TIMESTAMP '9999-12-31 23:59:59.999999' | TIMESTAMPTZ '1970-01-01' | _timestamp
 | INTERVAL '0' | INTERVAL '-9999 years 1 us' | '\x00ff'::bytea | 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11'::uuid
 | 'null'::jsonb | '1e999'::jsonb | '"a"'::jsonb | '[]'::jsonb | '{"a":[1.50,null]}'::jsonb | ' {"a" : 1} '::json
 | ' "a" '::json | NULL::jsonb | '{}'::int[] | ARRAY[1,NULL] | ARRAY[[1],[2]] | ARRAY['a','0'] | ARRAY[now()]
 | ARRAY['null'::jsonb,'[1]'] | NULL::text[] | 1::oid | 'int4'::regtype | n | f | s | o | a | missing | _key | _headers`,
	" | ")

const operandRecord = `{"n":3,"f":1.5,"s":"2026-01-01","o":{"a":{}},"a":[[],1,"x",null,{"b":2}]}`

var castTargets = strings.Split(`smallint,integer,bigint,numeric,numeric(2),real,float8,text,varchar(1),char(2),name,`+
	`"char",enum('a'),boolean,date,time(0),timestamp(0),timestamptz,interval(0),bytea,uuid,json,jsonb,oid,regtype,int2vector`,
	",")

// forms returns expressions in which each ¤ stands for an operand.
func forms() (all []string) {
	index := function.NewIndex()
	for _, name := range index.Names() {
		least, most := index[name].Arity()
		for n := least; n <= min(most, least+5); n++ {
			arguments := strings.TrimSuffix(strings.Repeat("¤,", n), ",")
			switch f := index[name][0]; {
			case f.WithinGroup:
				all = append(all, fmt.Sprintf("%s(%s) WITHIN GROUP (ORDER BY ¤)", name, strings.Repeat("¤", n-1)))
			case f.Set:
				all = append(all, fmt.Sprintf("(SELECT count(*) FROM %s(%s))", name, arguments))
			case index[name].IsAggregate():
				all = append(all, name+"("+arguments+")", name+"("+arguments+") OVER ()")
			default:
				all = append(all, `"`+name+`"(`+arguments+")")
			}
		}
	}
	for op := range strings.SplitSeq("+,-,*,/,%,^,=,<,||,->,->>,#>,#>>,#-,@>,<@,?,?|,?&,&&,&,|,#,<<,>>,~,!~*,AND,LIKE,"+
		"ILIKE,SIMILAR TO,IS DISTINCT FROM,AT TIME ZONE,IN,= ANY,< ALL,LIKE ANY", ",") {
		all = append(all, "¤ "+op+" ¤")
	}
	for _, target := range castTargets {
		all = append(all, "¤::"+target, "¤::"+target+"[]")
	}
	return append(all, "-¤", "NOT ¤", "¤.a", "¤[¤]", "¤[¤][¤]", "¤[¤:¤]", "ARRAY[¤,¤]", "unnest(¤)", "to_json(ROW(¤))",
		"CASE WHEN n = 3 THEN ¤ ELSE ¤ END", "¤ BETWEEN ¤ AND ¤", "extract(day FROM ¤)", "rank() OVER (ORDER BY ¤)",
		"(SELECT count(*) FROM unnest(¤,¤))", "(SELECT x FROM jsonb_to_record(¤) AS r(x int[]))")
}

// fillings returns a form with all combinations of operands, or with a sample if there are more than the limit.
func fillings(form string, limit int, r *rand.Rand) (all []string) {
	places := strings.Count(form, "¤")
	combinations := 1
	for range places {
		combinations = min(combinations*len(operands), limit+1)
	}
	for i := range min(combinations, limit) {
		filled := form
		for range places {
			if combinations > limit {
				i = r.Int()
			}
			filled = strings.Replace(filled, "¤", "("+operands[i%len(operands)]+")", 1)
			i /= len(operands)
		}
		all = append(all, filled)
	}
	return all
}

// encodingOutput writes each value in every form that a client can get.
type encodingOutput []sql.Column

func (encodingOutput) Flush() error { return nil }

func (o encodingOutput) Write(changes []sql.Change) error {
	for _, c := range changes {
		sql.NewEncoder(o).Encode(c.Value)
		for _, format := range []pgvalue.Format{pgvalue.Text, pgvalue.Binary} {
			_, _ = pgvalue.AppendSized(nil, c.Value[0], pgvalue.TypeOf(o[0].Type), format) // it may not fit its type
		}
		if _, _, err := value.Decode(string(value.Append(nil, c.Value[0]))); err != nil {
			panic(err)
		}
	}
	return nil
}

func runOnce(ctx context.Context, text string, o sql.Options) error {
	statements, err := syntax.Parse(text)
	if err != nil {
		return err
	}
	o.Memory = 1 << 20
	o.Warn = func(string) {}
	q, err := sql.Prepare(ctx, statements[0], o)
	if err != nil {
		return err
	}
	defer q.Close()
	return q.Run(ctx, encodingOutput(q.Columns))
}

// The full tier has every operand in each function, operator and cast of one or two arguments.
func TestNoCallPanics(t *testing.T) {
	limit := 20
	if suite.Full() {
		limit = len(operands) * len(operands)
	}
	o := sql.Options{
		Source:    &memorySource{topics: topics{"t": jsonTopic(operandRecord)}},
		Functions: function.NewIndex(),
	}
	r := rand.New(rand.NewPCG(seed.Each(1)[0], 0))
	calls := 0
	accepted := 0
	places := map[string]bool{}
	for _, form := range forms() {
		most := limit
		if strings.Count(form, "¤") > 2 {
			most /= 10
		}
		for _, call := range fillings(form, most, r) {
			calls++
			err := runOnce(t.Context(), "SELECT "+call+" FROM t", o)
			if failure, ok := errors.AsType[*panics.Error](err); ok && !places[failure.Place] {
				places[failure.Place] = true
				t.Errorf("%s: %v", call, err)
			} else if err == nil {
				accepted++
			}
		}
	}
	t.Logf("%d of %d calls ran", accepted, calls)
	if accepted < calls/10 {
		t.Error("too few calls ran")
	}
}

// brokenSource panics in one of the goroutines of a query.
type brokenSource struct {
	memorySource
	inPoll bool
}

type brokenReader struct {
	sql.Reader
	inPoll bool
}

func (s *brokenSource) Open(ctx context.Context, req sql.Request) (sql.Reader, error) {
	r, err := s.memorySource.Open(ctx, req)
	return brokenReader{r, s.inPoll}, err
}

func (r brokenReader) Poll(ctx context.Context) (sql.Fetch, error) {
	if r.inPoll {
		panic("in the poller")
	}
	// The first batch goes to a decoder with a goroutine of its own.
	f, err := r.Reader.Poll(ctx)
	f.Records = slices.Concat([]*kgo.Record{nil}, f.Records)
	return f, err
}

func TestPanicFailsOnlyItsQuery(t *testing.T) {
	data := topics{"t": jsonTopic(slices.Repeat([]string{operandRecord}, 8)...)}
	for name, source := range map[string]sql.Source{
		"planner": nil,
		"poller":  &brokenSource{memorySource: memorySource{topics: data}, inPoll: true},
		"decoder": &brokenSource{memorySource: memorySource{topics: data}},
	} {
		err := runOnce(t.Context(), "SELECT n FROM t", sql.Options{Source: source, Batch: 2})
		if sql.StateOf(err) != sqlstate.InternalError {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
