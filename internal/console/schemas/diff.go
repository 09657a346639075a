package schemas

import (
	"ottla.dev/ottla/internal/console/ui"
	"ottla.dev/ottla/internal/data/schema/schematext"
)

// difference shows the changed lines between two schemas, with some context.
func difference(before, after string) ui.Node {
	edits := schematext.Diff(before, after)
	if edits == nil {
		return ui.E("p.none", "The texts of the schemas are the same.")
	}
	elements := map[schematext.Op]string{schematext.Same: "span", schematext.Removed: "del", schematext.Added: "ins"}
	var lines []ui.Node
	for _, e := range edits {
		if e.Op == schematext.Gap {
			lines = append(lines, ui.E("span.gap", ui.Count(e.Skipped, "unchanged line", "unchanged lines")))
		} else {
			lines = append(lines, ui.E(elements[e.Op], string(e.Op), " ", e.Line))
		}
	}
	return ui.Code(ui.A("class", "diff"), lines)
}
