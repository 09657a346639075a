package format

import (
	"cmp"
	"slices"
	"strings"
)

// CanRead applies the rules of schema resolution in the Avro specification.
func (a *Avro) CanRead(writer Schema) []Incompatibility {
	w, ok := writer.(*Avro)
	if !ok {
		return otherType()
	}
	var c avroComparison
	c.compare(a, w, "")
	return c.result()
}

type avroComparison struct {
	findings
	assumed assumptions[[2]*Avro]
}

func (c *avroComparison) compare(r, w *Avro, path string) {
	c.depth++
	defer func() { c.depth-- }()
	if !c.spend(1) {
		return
	}
	at := cmp.Or(path, "/")
	switch {
	case w.Type == "union":
		for _, b := range w.Branches {
			c.compare(r, b, path)
		}
	case r.Type == "union":
		if !slices.ContainsFunc(r.Branches, func(b *Avro) bool { return c.passes(func() { c.compare(b, w, path) }) }) {
			c.add("MISSING_UNION_BRANCH", at, "no branch of the reader's union can read the writer's %s",
				cmp.Or(w.Name, w.Type))
		}
	case r.Type != w.Type:
		if !promotes(w.Type, r.Type) {
			c.add("TYPE_MISMATCH", at, "the reader's type %s cannot read the writer's type %s", r.Type, w.Type)
		}
	case !sameAvroName(r, w):
		c.add("NAME_MISMATCH", at, "the reader's name %s is not the writer's name %s, and has no such alias", r.Name,
			w.Name)
	case r.Size != w.Size:
		c.add("FIXED_SIZE_MISMATCH", at, "the reader's size is %d and the writer's is %d", r.Size, w.Size)
	case r.Elem != nil:
		c.compare(r.Elem, w.Elem, path+"/*")
	case r.Type == "enum" && r.Default == "":
		if missing := c.missing(w.Symbols, r.Symbols); len(missing) > 0 {
			c.add("MISSING_ENUM_SYMBOLS", at, "the reader's enum has no default and lacks %s",
				strings.Join(missing, ", "))
		}
	case r.Type == "record":
		c.assumed.once(&c.findings, [2]*Avro{r, w}, func() { c.records(r, w, path) })
	}
}

// missing returns the elements of want that are not in have.
func (f *findings) missing(want, have []string) []string {
	f.spend(len(want) + len(have))
	set := make(map[string]bool, len(have))
	for _, s := range have {
		set[s] = true
	}
	return slices.DeleteFunc(slices.Clone(want), func(s string) bool { return set[s] })
}

func promotes(from, to string) bool {
	numbers := []string{"int", "long", "float", "double"}
	if i := slices.Index(numbers, from); i >= 0 {
		return slices.Index(numbers, to) > i
	}
	return from == "string" && to == "bytes" || from == "bytes" && to == "string"
}

func sameAvroName(r, w *Avro) bool {
	_, reader := SplitName(r.Name)
	_, writer := SplitName(w.Name)
	return reader == writer || slices.Contains(r.Aliases, w.Name)
}

func (c *avroComparison) records(r, w *Avro, path string) {
	if !c.spend(len(r.Fields) + len(w.Fields)) {
		return
	}
	written := make(map[string]*Avro, len(w.Fields))
	for _, f := range w.Fields {
		written[f.Name] = f.Type
	}
	for _, f := range r.Fields {
		from := written[f.Name]
		for _, alias := range f.Aliases {
			from = cmp.Or(from, written[alias])
		}
		if from != nil {
			c.compare(f.Type, from, path+"/"+f.Name)
		} else if !f.HasDefault {
			c.add("READER_FIELD_MISSING_DEFAULT_VALUE",
				path+"/"+f.Name, "the reader's field %s has no default and is missing from the writer's schema", f.Name)
		} else if !(defaultCheck{&c.findings, true}).fits(f.Type, f.Default) {
			c.add("READER_FIELD_MISSING_DEFAULT_VALUE", path+"/"+f.Name,
				"the reader's field %s has a default of another type and is missing from the writer's schema", f.Name)
		}
	}
}
