package plan

import (
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/client/apply/manifest"
)

// An Entry is a version of a subject in the files. Index counts from 1.
type Entry struct {
	Subject string
	Index   int
}

// Schema returns the entry's schema.
func (e Entry) Schema(want *manifest.Set) manifest.Schema {
	return want.Subjects[e.Subject].Versions[e.Index-1]
}

// Entries returns the versions in the files in an order in which they can be registered. If references form a cycle,
// it also returns an entry on it.
func Entries(want *manifest.Set) (ordered []Entry, cyclic *Entry) {
	var all []Entry
	for _, subject := range names(want.Subjects) {
		for i := range want.Subjects[subject].Versions {
			all = append(all, Entry{Subject: subject, Index: i + 1})
		}
	}
	return inDependencyOrder(all, func(e Entry) []Entry {
		needs := []Entry{{Subject: e.Subject, Index: e.Index - 1}}
		for _, r := range e.Schema(want).References {
			if r.Version > 0 && r.Subject != e.Subject {
				// In a new registry, the entries have the versions from 1.
				needs = append(needs, Entry{r.Subject, min(r.Version, len(want.Subjects[r.Subject].Versions))})
			} else if entry, listed := referredEntry(want, r); listed {
				needs = append(needs, entry)
			}
		}
		return needs
	})
}

func referredEntry(want *manifest.Set, r manifest.Reference) (_ Entry, listed bool) {
	if r.Entry > 0 {
		return Entry{Subject: r.Subject, Index: r.Entry}, true
	}
	last := len(want.Subjects[r.Subject].Versions)
	return Entry{Subject: r.Subject, Index: last}, r.Version == 0 && last > 0
}

// Resolve returns the version in the registry that a reference means, or 0 if that is not registered.
func (s *State) Resolve(want *manifest.Set, r manifest.Reference) int {
	if entry, listed := referredEntry(want, r); listed {
		return s.Numbers[entry]
	}
	if r.Version > s.Latest[r.Subject] {
		return 0
	}
	if r.Version > 0 {
		return r.Version
	}
	return s.Latest[r.Subject]
}

func subjectKey(name string) manifest.Key { return manifest.Key{Kind: manifest.Schemas, Name: name} }

func (p *planner) schemas() {
	for _, name := range names(p.want.Subjects) { // the registry sorts first
		p.compareLevel(name)
		p.checkVersions(name)
	}
	entries, cyclic := Entries(p.want)
	if cyclic != nil {
		p.problem(subjectKey(cyclic.Subject), "its references form a cycle")
	}
	for _, entry := range entries {
		if p.have.Numbers[entry] == 0 {
			p.register(entry)
		}
	}
	p.pruneSubjects()
}

func (p *planner) compareLevel(name string) {
	want := p.want.Subjects[name].Compatibility
	have := p.have.Subjects[name].Compatibility
	if want == "" || want == have {
		return
	}
	c := newChange(manifest.Schemas, name, Update, alterSchemas)
	if have == "" {
		c.detail("compatibility", nil, &want)
	} else {
		c.detail("compatibility", &have, &want)
	}
	p.add(c)
}

// checkVersions checks that the entries of a subject can have their order in the registry, and end with its latest.
func (p *planner) checkVersions(name string) {
	last := 0 // the version of the previous entry
	for i := range p.want.Subjects[name].Versions {
		number := p.have.Numbers[Entry{Subject: name, Index: i + 1}]
		switch {
		case i == 0 || number == 0:
		case last == 0:
			p.problem(subjectKey(name), "entry %d is not registered, but entry %d is, as version %d; "+
				"a version can only be added at the end", i, i+1, number)
		case number <= last:
			p.problem(subjectKey(name), "entry %d is version %d in the registry, so it cannot follow version %d",
				i+1, number, last)
		}
		last = number
	}
	if last == 0 || last >= p.have.Latest[name] {
		return
	}
	if !p.prunes(manifest.Schemas, name) {
		p.note(subjectKey(name),
			"the last entry is version %d, but the latest is %d; --prune 'schemas:%s' deletes later ones",
			last, p.have.Latest[name], name)
		return
	}
	for _, version := range slices.Backward(p.have.Subjects[name].Versions) {
		if version.Number > last {
			c := newChange(manifest.Schemas, name, Delete, deleteSchemas)
			c.Version = version.Number
			c.detail("version", number(version.Number), nil)
			p.add(c)
		}
	}
}

func (p *planner) register(entry Entry) {
	schema := entry.Schema(p.want)
	c := newChange(manifest.Schemas, entry.Subject, Create, alterSchemas)
	c.Entry = entry.Index
	c.detail("entry", nil, new(fmt.Sprintf("%d (%s)", entry.Index, schema.Type)))
	for _, r := range schema.References {
		if len(p.want.Subjects[r.Subject].Versions) == 0 && p.have.Resolve(p.want, r) == 0 {
			p.problem(c.Key, "entry %d refers to a version of subject %s that is in neither the files nor the registry",
				entry.Index, r.Subject)
		}
	}
	p.add(c)
}

func (p *planner) pruneSubjects() {
	doomed := slices.DeleteFunc(pruned(p, manifest.Schemas, p.want.Subjects, p.have.Subjects), func(name string) bool {
		return name == manifest.Registry || len(p.have.Subjects[name].Versions) == 0
	})
	for _, name := range names(p.want.Subjects) {
		for _, referred := range referredSubjects(p.want.Subjects[name]) {
			if slices.Contains(doomed, referred) {
				p.problem(subjectKey(name), "it refers to subject %s, which would be pruned", referred)
			}
		}
	}
	// Subjects may refer to each other's older versions. The registry then rejects the deletion, and names the cause.
	ordered, _ := inDependencyOrder(doomed, func(name string) []string {
		return referredSubjects(p.have.Subjects[name])
	})
	for _, name := range slices.Backward(ordered) {
		p.add(newChange(manifest.Schemas, name, Delete, deleteSchemas))
	}
}

func referredSubjects(s manifest.Subject) (subjects []string) {
	for _, version := range s.Versions {
		for _, r := range version.References {
			subjects = append(subjects, r.Subject)
		}
	}
	slices.Sort(subjects)
	return slices.Compact(subjects)
}
