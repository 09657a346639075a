package ui

import (
	"cmp"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

const pageRows = 50

// Column is a column of a Table.
type Column[T any] struct {
	Title   string
	Cell    func(T) Node
	Compare func(a, b T) int // makes the column sortable; see By
	Number  bool             // right-aligned, and sorted largest first
	Wide    bool             // left out on a phone
	Wrap    bool             // long text wraps instead of being cut off
}

// By returns a comparison by a key.
func By[T any, K cmp.Ordered](key func(T) K) func(a, b T) int {
	return func(a, b T) int { return cmp.Compare(key(a), key(b)) }
}

// Table is a list. With a URL it is filtered, sorted and paged on the server, by the query parameters
// q, sort and page. Rows is not modified, and Cell is called only for the rows that are shown.
type Table[T any] struct {
	Label   string   // what the rows are, in the plural and in lower case, such as "topics"
	URL     *url.URL // of the page; nil shows all rows in their order
	Prefix  string   // of the query parameters, if a page has several tables
	Rows    []T
	Columns []Column[T]
	Key     func(T) string // identifies a row, so that a refresh does not move it
	Text    func(T) string // the text that the filter searches; nil for no filter
	Tools   Node           // beside the filter; its inputs are submitted with it
	Prepare func([]T)      // if not nil, gets the rows that are shown, before their cells are rendered
	Empty   Node           // shown if there are no rows
}

// Node renders the table.
func (t Table[T]) Node() Node {
	if len(t.Rows) == 0 && t.Empty != nil && t.Tools == nil {
		return t.Empty
	}
	rows := t.Rows
	pager := Node(nil)
	if t.URL != nil {
		rows, pager = t.page(t.arrange())
	}
	if t.Prepare != nil {
		t.Prepare(rows)
	}

	var body Node = E(".scroll", A("tabindex", 0), A("role", "group"), A("aria-label", t.Label), E("table",
		E("thead", E("tr", Map(t.Columns, t.heading))), E("tbody", Map(rows, t.row))))
	switch {
	case len(t.Rows) == 0 && t.Empty != nil:
		body = t.Empty
	case len(t.Rows) == 0:
		body = E("p.none", "No ", t.Label, ".")
	case len(rows) == 0:
		body = E("p.none", "No ", t.Label, " match the filter.")
	}
	return E(".list", t.toolbar(), E(".table", body, pager))
}

func (t Table[T]) param(name string) string { return t.URL.Query().Get(t.Prefix + name) }

// id is the column's name in the parameter sort, so changing a title breaks links that sort by it.
func (c Column[T]) id() string { return strings.ReplaceAll(strings.ToLower(c.Title), " ", "_") }

func (c Column[T]) classes() Node {
	return []Node{If(c.Number, A("class", "number")), If(c.Wide, A("class", "wide")), If(c.Wrap, A("class", "wrap"))}
}

// arrange returns the indexes of the rows that match the filter, in the requested order.
func (t Table[T]) arrange() []int {
	words := strings.Fields(strings.ToLower(t.param("q")))
	order := make([]int, 0, len(t.Rows))
	for i, row := range t.Rows {
		if t.Text != nil && len(words) > 0 {
			text := strings.ToLower(t.Text(row))
			if slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(text, w) }) {
				continue
			}
		}
		order = append(order, i)
	}

	// Equal rows keep their order in Rows, so that a row does not move between pages.
	id, descending := strings.CutPrefix(t.param("sort"), "-")
	for _, c := range t.Columns {
		if c.Compare == nil || c.id() != id {
			continue
		}
		slices.SortFunc(order, func(a, b int) int {
			if descending {
				return cmp.Or(c.Compare(t.Rows[b], t.Rows[a]), a-b)
			}
			return cmp.Or(c.Compare(t.Rows[a], t.Rows[b]), a-b)
		})
	}
	return order
}

// page returns the rows of the requested page, or of the nearest one that exists.
func (t Table[T]) page(order []int) (rows []T, pager Node) {
	pages := max(1, (len(order)+pageRows-1)/pageRows)
	page, _ := strconv.Atoi(t.param("page"))
	page = min(max(page, 1), pages)
	first := (page - 1) * pageRows
	end := min(page*pageRows, len(order))
	for _, i := range order[first:end] {
		rows = append(rows, t.Rows[i])
	}
	if pages == 1 {
		return rows, nil
	}
	step := func(label string, to int) Node {
		b := Button{Label: label, Small: true, Href: With(t.URL, t.Prefix+"page", strconv.Itoa(to))}
		if to < 1 || to > pages {
			b.Disabled = "There are no more " + t.Label
		}
		return b
	}
	return rows, E("footer",
		Muted(Int(first+1), "–", Int(end), " of ", Int(len(order))),
		E(".tools", step("Previous", page-1), step("Next", page+1)),
	)
}

func (t Table[T]) toolbar() Node {
	if t.URL == nil || t.Text == nil {
		return If(t.Tools != nil, E(".toolbar", t.Tools))
	}
	return E("form.toolbar", A("action", t.URL.EscapedPath()), A("data-auto", ""), A("data-reset", t.Prefix+"page"),
		E("label.filter",
			Icon("search"),
			E("input", A("type", "search"), A("name", t.Prefix+"q"), A("value", t.param("q")),
				A("placeholder", "Filter "+t.Label), A("aria-label", "Filter "+t.Label), A("autocomplete", "off")),
		),
		t.Tools)
}

func (t Table[T]) heading(c Column[T]) Node {
	th := E("th", A("scope", "col"), c.classes())
	if c.Title == "" {
		return th.Add(E("span.hidden", "Actions"))
	}
	if t.URL == nil || c.Compare == nil {
		return th.Add(c.Title)
	}

	// The link reverses the current order, or starts with the column's natural one.
	next := c.id()
	switch t.param("sort") {
	case c.id():
		next = "-" + next
		th.Add(A("aria-sort", "ascending"))
	case "-" + c.id():
		th.Add(A("aria-sort", "descending"))
	default:
		if c.Number {
			next = "-" + next
		}
	}
	return th.Add(Link(With(t.URL, t.Prefix+"sort", next, t.Prefix+"page", ""), c.Title))
}

func (t Table[T]) row(row T) Node {
	tr := E("tr", Map(t.Columns, func(c Column[T]) Node { return E("td", c.classes(), c.Cell(row)) }))
	if t.Key != nil {
		tr.Add(A("data-key", t.Key(row)))
	}
	return tr
}

// Rows returns a plain table of cells, such as the before and after of a change.
func Rows(label string, titles []string, rows [][]Node) Node {
	t := Table[[]Node]{Label: label, Rows: rows}
	for i, title := range titles {
		t.Columns = append(t.Columns, Column[[]Node]{
			Title: title,
			Wrap:  true,
			Cell:  func(row []Node) Node { return row[i] },
		})
	}
	return t
}
