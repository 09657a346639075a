// Package inventory reads the catalog of PostgreSQL, MySQL or MariaDB for a cut-over: columns, counters, indexes,
// constraints, and other objects. The sources and the JDBC sink use different client libraries, and both
// call this package, so that a plan compares descriptions of the same form. It changes nothing in the database.
//
// To run the main tests of this package:
//
//	./test full ./compat/pipeline -run Cutover
package inventory

import (
	"math/big"

	"ottla.dev/ottla/internal/client/cutover"
)

// ManagedMark is the comment of a column that the JDBC sink has created.
const ManagedMark = cutover.ManagedMark

// Query returns the rows of a statement as text. NULL is empty, and true is "t" in PostgreSQL.
type Query func(sql string) ([][]string, error)

// A reader fills a catalog. After an error, it runs no more queries.
type reader struct {
	query   Query
	err     error
	catalog cutover.Catalog
	tables  map[cutover.Name]*cutover.Table
}

func newReader(query Query, product cutover.Product) *reader {
	return &reader{query: query, catalog: cutover.Catalog{Product: product}, tables: map[cutover.Name]*cutover.Table{}}
}

func (r *reader) rows(sql string) (rows [][]string) {
	if r.err == nil {
		rows, r.err = r.query(sql)
	}
	if r.err != nil {
		return nil
	}
	return rows
}

func (r *reader) addTable(name cutover.Name) *cutover.Table {
	t := &cutover.Table{Name: name}
	r.tables[name] = t
	r.catalog.Tables = append(r.catalog.Tables, t)
	return t
}

// nameIn returns the name in the first two values of a row.
func nameIn(row []string) cutover.Name { return cutover.Name{Schema: row[0], Name: row[1]} }

// number parses an integer that the catalog has returned.
func number(text string) *big.Int {
	n, ok := new(big.Int).SetString(text, 10)
	if !ok {
		return new(big.Int)
	}
	return n
}
