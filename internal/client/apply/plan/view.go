package plan

import (
	"slices"
	"strings"

	"ottla.dev/ottla/internal/client/apply/manifest"
)

// reads reports whether a view reads a name. SQL ignores the case of a name without quotes.
func reads(view manifest.View, name string) bool {
	return slices.ContainsFunc(view.Reads, func(read string) bool { return strings.EqualFold(read, name) })
}

// inViewOrder returns some of the views, each after those that it reads.
func inViewOrder(some []string, views map[string]manifest.View) (ordered []string, cyclic *string) {
	return inDependencyOrder(some, func(name string) []string {
		return slices.DeleteFunc(slices.Clone(some), func(other string) bool {
			return other == name || !reads(views[name], other)
		})
	})
}

func viewKey(name string) manifest.Key { return manifest.Key{Kind: manifest.Views, Name: name} }

func (p *planner) views() {
	var missing []string
	for _, name := range names(p.want.Views) {
		want := p.want.Views[name]
		have, exists := p.have.Views[name]
		if !exists {
			missing = append(missing, name)
		} else if have.Dropping {
			p.problem(viewKey(name), "it is being dropped; finish that with DROP MATERIALIZED VIEW")
		} else if !isSameView(want, have) {
			p.problem(viewKey(name), "the statement differs from the existing one, and cannot be changed in place; "+
				"give it a new name, or first DROP it with `ottla sql`. The existing one is: %s", have.SQL)
		}
	}
	ordered, cyclic := inViewOrder(missing, p.want.Views)
	if cyclic != nil {
		p.problem(viewKey(*cyclic), "it reads its own result through other views")
	}
	for _, name := range ordered {
		if _, taken := p.have.Topics[name]; taken && !p.want.Views[name].Table {
			p.problem(viewKey(name), "a topic with its name exists, but a view creates its own topic")
		}
		c := newChange(manifest.Views, name, Create, createViews)
		c.detail("sql", nil, new(p.want.Views[name].SQL))
		p.add(c)
	}

	doomed, _ := inViewOrder(pruned(p, manifest.Views, p.want.Views, p.have.Views), p.have.Views)
	for _, name := range slices.Backward(doomed) {
		c := newChange(manifest.Views, name, Delete, deleteViews)
		if reader := p.remainingReader(name); reader != "" {
			p.problem(c.Key, "it would be pruned, but view %s reads it", reader)
		}
		if p.have.Views[name].IsMaterialized() {
			c.Loss = "the rows and the state of the view"
		}
		p.add(c)
	}
}

// remainingReader returns a view that reads a name and exists after the plan, or "".
func (p *planner) remainingReader(name string) string {
	for _, reader := range names(p.want.Views) {
		if reads(p.want.Views[reader], name) {
			return reader
		}
	}
	for _, reader := range names(p.have.Views) {
		if reads(p.have.Views[reader], name) && !p.prunes(manifest.Views, reader) {
			return reader
		}
	}
	return ""
}

// isSameView accepts both the statement that created a view and the exported one.
func isSameView(want, have manifest.View) bool {
	isAsWritten := have.AsWritten != "" && want.Canonical == have.AsWritten
	return want.Table == have.Table && want.Plain == have.Plain && (want.Canonical == have.Canonical || isAsWritten)
}
