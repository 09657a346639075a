package postgres

import (
	"context"
	"encoding/binary"
	"slices"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// A round trip for each change would limit a table with computed columns to about a thousand changes a second. So the
// stream reads ahead, and sends the queries for the next changes of the table in one batch. The expressions are
// immutable, so a result is right for every row with the same inputs. A row that no batch has covered, as after an
// error or with a large input that the message omits, gets its own query.

// maxGeneratedBytes bounds the inputs of a batch, because each table keeps its last batch.
const maxGeneratedBytes = 256 << 10

// parameters returns the inputs of a row, unless the row is nil or lacks a large input.
func (g *generator) parameters(row *tuple) (parameters [][]byte, isWhole bool) {
	if row == nil {
		return nil, false
	}
	for _, i := range g.inputs {
		if slices.Contains(row.unchanged, i) {
			return nil, false
		}
		parameters = append(parameters, row.values[i])
	}
	return parameters, true
}

// inputsKey returns a text that differs for different parameters, also between null and the empty string.
func inputsKey(parameters [][]byte) string {
	var key []byte
	for _, p := range parameters {
		length := int64(len(p))
		if p == nil {
			length = -1
		}
		key = append(binary.AppendVarint(key, length), p...)
	}
	return string(key)
}

// generate sets the computed columns of a whole row. It reports false if the row lacks a large input, or if the server
// rejects the query, as it may for a row from before an ALTER TABLE.
func (s *stream) generate(ctx context.Context, t *table, row *tuple) (isComputed bool, _ error) {
	g := &t.relation.generator
	if g.results == nil || row == nil {
		return true, nil
	}
	parameters, isWhole := g.parameters(row)
	if !isWhole {
		return false, nil
	}
	values, isReady := g.ready[inputsKey(parameters)]
	if !isReady {
		var result *pgconn.Result
		err := s.with(ctx, func(conn *pgx.Conn) error {
			result = conn.PgConn().ExecParams(ctx, g.query, parameters, nil, nil, nil).Read()
			return result.Err
		})
		if code := sqlState(err); code != "" { // the error's text could quote a value
			s.env.Log.Debug("cannot compute generated columns", "table", t.qualified, "sqlstate", code)
			return false, nil
		} else if err != nil {
			return false, err
		}
		values = result.Rows[0]
	}
	for n, position := range g.results {
		row.values[position] = values[n]
	}
	return true, nil
}

// generatorBatch is the queries for some rows of a table.
type generatorBatch struct {
	pgconn.Batch
	keys []string // the inputsKey of each query
	size int      // of the keys
}

// add queues the queries for the rows of a change. part is as for emitRow.
func (b *generatorBatch) add(g *generator, part byte, before, after *tuple) {
	if part != 'O' {
		before = nil
	}
	for _, row := range [...]*tuple{before, after} {
		if parameters, isWhole := g.parameters(row); isWhole {
			key := inputsKey(parameters)
			b.keys = append(b.keys, key)
			b.size += len(key)
			b.ExecParams(g.query, parameters, nil, nil, nil)
		}
	}
}

// generateAhead runs a batch for the current change and the next changes of its table, unless the last batch covers it.
func (s *stream) generateAhead(ctx context.Context, t *table, part byte, before, after *tuple) error {
	g := &t.relation.generator
	if s.input.taken <= g.scanned || after == nil && part != 'O' {
		return nil
	}
	// The server has had the WAL up to this position since the last batch, so the stream waits for no future change.
	keepRows(before, after)
	s.input.readAhead(g.flushed)
	var b generatorBatch
	var results []*pgconn.Result
	err := s.with(ctx, func(conn *pgx.Conn) (err error) {
		b = generatorBatch{} // it cannot be sent twice
		b.ExecParams("SELECT "+flushedEnd, nil, nil, nil, nil)
		b.add(g, part, before, after)
		g.scanned = s.addAhead(&b, t)
		results, err = conn.PgConn().ExecBatch(ctx, &b.Batch).ReadAll()
		return err
	})
	if err != nil && sqlState(err) == "" {
		return err
	}
	// A rejected query ends the batch, and generate reports it at its own change.
	g.ready = make(map[string][][]byte, len(results))
	for i, result := range results {
		switch {
		case result.Err != nil || len(result.Rows) == 0:
		case i == 0:
			g.flushed, _ = pglogrepl.ParseLSN(string(result.Rows[0][0])) // with 0, the stream does not read ahead
		default:
			g.ready[b.keys[i-1]] = result.Rows[0]
		}
	}
	return nil
}

// addAhead adds the received changes of a table to a batch, and returns the number of the last message that it has read.
// The changes after a new definition of the table give at worst results that no row needs.
func (s *stream) addAhead(b *generatorBatch, t *table) (scanned int64) {
	scanned = s.input.taken
	var oldBuffer, newBuffer tuple
	for _, data := range s.input.ahead {
		if len(b.keys) >= maxBatchRows || b.size >= maxGeneratedBytes {
			break
		}
		scanned++
		r := &reader{data: data}
		if kind, _ := r.header(); (kind == 'I' || kind == 'U' || kind == 'D') && r.uint32() == t.relation.oid {
			op, _ := operation(kind)
			part, before, after := r.rows(op, t, &oldBuffer, &newBuffer)
			if !r.invalid {
				b.add(&t.relation.generator, part, before, after)
			}
		}
	}
	return scanned
}
