package sqlcmd

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
	"unicode"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/syntax"
)

const keywords = `ALL AND AS ASC BETWEEN BY CASE CAST CROSS DESC DISTINCT ELSE END EXPLAIN FALSE FILTER FIRST FROM FULL GROUP HAVING HOP
	ILIKE IN INNER INTERVAL IS JOIN LAST LEFT LIKE LIMIT NOT NULL NULLS OFFSET ON OR ORDER OVER PARTITION RIGHT SELECT SESSION THEN
	TIMESTAMP TRUE TUMBLE UNION WHEN WHERE WITH unnest window_end window_start
	CREATE DROP INSERT INTO MATERIALIZED QUERIES QUERY REFRESH SHOW TABLE TRUNCATE VIEW
	BEGIN COMMIT CONFLICT DELETE ROLLBACK UPDATE`

const (
	completionTimeout = 2 * time.Second
	maxListed         = 100
)

// completer completes keywords, functions, topics, and the fields in the first records of the topics
// that the line names.
type completer struct {
	*invocation
	ctx    context.Context
	list   io.Writer           // shows the candidates
	fields map[string][]string // by topic; nil until the first completion of a statement
	names  []string            // of the topics
}

func (c *completer) forget() { c.fields = nil }

func (c *invocation) topics(ctx context.Context) ([]string, error) {
	names, err := c.session().Names(ctx)
	return names, c.connection.Explain(err)
}

func (c *completer) complete(line string, at int, key rune) (string, int, bool) {
	if key != '\t' {
		return "", 0, false
	}
	before := strings.TrimRightFunc(line[:at], func(r rune) bool {
		return r == '_' || unicode.IsLetter(r) || unicode.IsDigit(r)
	})
	if strings.Count(line[:at], `"`)%2 == 1 {
		before = line[:strings.LastIndexByte(line[:at], '"')]
	}
	matches := matching(c.candidates(line, before), line[len(before):at])
	if len(matches) == 0 {
		return line, at, true
	}
	common := []rune(matches[0])
	for _, m := range matches {
		for !strings.HasPrefix(m, string(common)) {
			common = common[:len(common)-1]
		}
	}
	if len(matches) > 1 && len(string(common)) <= at-len(before) {
		fmt.Fprintln(c.list, strings.Join(matches[:min(len(matches), maxListed)], "  "))
		return line, at, true
	}
	return before + string(common) + line[at:], len(before) + len(string(common)), true
}

// matching returns the candidates that start with what was typed, ignoring case and quotes.
func matching(candidates []string, typed string) (matches []string) {
	bare := func(s string) string { return strings.ToLower(strings.TrimPrefix(s, `"`)) }
	for _, word := range candidates {
		if strings.HasPrefix(bare(word), bare(typed)) && syntax.Printable(word) == word {
			matches = append(matches, word)
		}
	}
	slices.Sort(matches)
	return slices.Compact(matches)
}

// candidates ignores errors: the query will report them.
func (c *completer) candidates(line, before string) (all []string) {
	ctx, cancel := context.WithTimeout(c.ctx, completionTimeout)
	defer cancel()
	if c.fields == nil || len(c.names) == 0 { // a failure is not cached
		c.fields = map[string][]string{}
		c.names, _ = c.topics(ctx)
	}
	words := strings.FieldsFunc(strings.ToLower(before), func(r rune) bool { return r == ' ' || r == '(' })
	wantsTopic := len(words) > 0 &&
		slices.Contains([]string{"from", "into", "join", "tumble", "hop", "session"}, words[len(words)-1])
	if wantsTopic {
		for _, topic := range c.names {
			all = append(all, syntax.Quote(topic))
		}
		return append(all, "TUMBLE", "HOP", "SESSION", "unnest")
	}
	for _, word := range strings.FieldsFunc(line, func(r rune) bool { return strings.ContainsRune(` (),;"`, r) }) {
		if len(c.fields[word]) == 0 && slices.Contains(c.names, word) {
			c.fields[word] = c.sample(ctx, word)
		}
		all = append(all, c.fields[word]...)
	}
	return slices.Concat(all, strings.Fields(keywords), sql.Functions(), sql.WindowFunctions(), sql.PseudoColumns())
}

// sample returns the names of the fields in some records of a topic.
func (c *completer) sample(ctx context.Context, topic string) []string {
	var names fieldNames
	_ = c.withOptions(ctx, func(ctx context.Context, o sql.Options) error {
		statements, err := syntax.Parse("SELECT * FROM " + syntax.Quote(topic) + " LIMIT 50")
		if err != nil {
			return err
		}
		o.Follow = false
		_, err = c.session().Execute(ctx, statements[0], o, func(columns []sql.Column, _ bool) (sql.Output, error) {
			for _, column := range columns {
				if !column.Star {
					names = append(names, syntax.Quote(column.Name))
				}
			}
			return &names, nil
		})
		return err
	})
	return names
}

// fieldNames is an sql.Output that collects the names in records, including nested ones.
type fieldNames []string

func (*fieldNames) Flush() error { return nil }

func (f *fieldNames) Write(rows []sql.Change) error {
	for _, row := range rows {
		for _, v := range row.Value {
			f.add(v)
		}
	}
	return nil
}

func (f *fieldNames) add(v value.Value) {
	if v.Kind == value.Object {
		for it := v.Items(); it.Next(); {
			*f = append(*f, syntax.Quote(strings.Clone(it.Name())))
			f.add(it.Value())
		}
	}
}
