package syntax

// Visitor receives the parts of a query, including those of its subqueries.
type Visitor struct {
	Table func(*Table) // each item in FROM
	Named func(Named)  // each query in WITH
}

// Walk visits a query, which may be nil.
func (v Visitor) Walk(q *Query) {
	if q == nil {
		return
	}
	for _, named := range q.With {
		v.Named(named)
		v.Walk(named.Query)
	}
	for _, part := range q.Parts {
		v.Walk(part)
	}
	for _, row := range q.Values {
		v.exprs(row...)
	}
	v.order(q.OrderBy)
	if s := q.Select; s != nil {
		v.table(s.From)
		for _, item := range s.Items {
			v.exprs(item.Expr)
		}
		v.exprs(s.Where, s.Having)
		v.exprs(s.GroupBy...)
		v.exprs(s.DistinctOn...)
	}
}

func (v Visitor) table(t *Table) {
	if t == nil {
		return
	}
	v.Table(t)
	v.table(t.Left)
	v.table(t.Right)
	v.Walk(t.Query)
	v.exprs(t.On)
	v.exprs(t.Args...)
}

func (v Visitor) order(keys []Order) {
	for _, key := range keys {
		v.exprs(key.Expr)
	}
}

func (v Visitor) exprs(all ...*Expr) {
	for _, e := range all {
		if e == nil {
			continue
		}
		v.Walk(e.Query)
		v.exprs(e.Args...)
		v.exprs(e.Filter)
		v.order(e.OrderBy)
		if e.Over != nil {
			v.exprs(e.Over.PartitionBy...)
			v.order(e.Over.OrderBy)
		}
	}
}
