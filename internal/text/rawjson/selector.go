package rawjson

import (
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// A Selector validates an object, and in the same pass finds the members at some paths, such as id and address.zip.
// Its time depends on the length of the text, and not on the number or the length of the paths.
//
// The objects that it reads in turn usually have the same members in the same order. So it remembers which member
// followed which, and compares the text with the expected member before it parses a name.
//
// Of members with the same name, the last counts. A Selector is not safe for concurrent use.
type Selector struct {
	paths   []*path // by ID
	found   []Found // by the ID of a path
	learned int     // the number of members that the paths remember
	folded  []byte  // a buffer for a name
	unknown member  // the current member, if it cannot be remembered
}

// Root is the ID of the empty path.
const Root = 0

// These limit the memory for objects whose names are data, such as IDs.
const (
	maxLearned = 4096
	maxLabel   = 256
)

// path is a node of the tree of the paths to find.
type path struct {
	id       int
	anyCase  bool
	children []*path
	byName   map[string][]*path // the children
	byFolded map[string][]*path // those that ignore case, by AppendFolded of their names

	members map[string]*member // that objects at this path have had, by label
	opening member             // precedes the first member
}

// member is a member that an object has had.
type member struct {
	// label is the text from the previous value, or from the start of the object, to the member's value, as in
	// `, "id": `. Text that equals it is therefore valid.
	label string
	// words and masks hold the first 16 bytes of the label, which two comparisons then test.
	words, masks [2]uint64
	targets      []target
	// next is the member that followed it last. other is the one before that, as when a member is optional.
	next, other *member
}

// target is a path whose last name matches a member.
type target struct {
	*path
	exact bool // also in case
}

// Found is where a Selector has found a member. It has offsets, because writing pointers would cost more.
type Found struct {
	label      int
	start, end int // of the value; 0 if there is no such member
	exact      bool
	// Plain means that the value is a string of ASCII without escapes.
	Plain bool
}

// Exists reports whether the object has the member.
func (f *Found) Exists() bool { return f.end != 0 }

// Raw returns the JSON of the member's value, or "". text is what the Selector has read.
func (f *Found) Raw(text string) string { return text[f.start:f.end] }

// Name returns the name of a member that exists, in the case in which the text has it.
func (f *Found) Name(text string) string {
	start := f.label + strings.IndexByte(text[f.label:], '"')
	return Unescape(text[start+1 : ClosingQuote(text, start)])
}

// NewSelector returns a Selector that has only the path Root.
func NewSelector() *Selector { return &Selector{paths: []*path{{}}, found: make([]Found, 1)} }

// Add returns the ID of the path that extends another by a name, and adds that path if it is new. With anyCase, a
// member whose name differs only in case matches if no member has exactly this name.
func (s *Selector) Add(parentID int, name string, anyCase bool) (id int) {
	parent := s.paths[parentID]
	for _, p := range parent.byName[name] {
		if p.anyCase == anyCase {
			return p.id
		}
	}
	p := &path{id: len(s.paths), anyCase: anyCase}
	s.paths = append(s.paths, p)
	s.found = append(s.found, Found{})
	if parent.children == nil {
		parent.byName = map[string][]*path{}
		parent.byFolded = map[string][]*path{}
	}
	parent.children = append(parent.children, p)
	parent.byName[name] = append(parent.byName[name], p)
	if anyCase {
		folded := string(AppendFolded(nil, name))
		parent.byFolded[folded] = append(parent.byFolded[folded], p)
	}
	// The members that were seen so far lack the new target.
	s.learned -= len(parent.members)
	parent.members = nil
	parent.opening = member{}
	return p.id
}

// Found returns the result of the last Read for a path other than Root.
func (s *Selector) Found(id int) *Found { return &s.found[id] }

// Read reports whether text is one valid object, which may follow a byte-order mark. If it is not, nothing is found.
func (s *Selector) Read(text string, typed bool) bool {
	clear(s.found)
	at := 0
	if text == "" || text[0] != '{' {
		at = Members(text, typed).at
	}
	if at >= 0 {
		at = s.object(s.paths[Root], text, at, 0, typed)
	}
	if at < 0 || SkipSpace(text, at) != len(text) {
		clear(s.found)
		return false
	}
	return true
}

// object reads the object that starts at text[at], and returns its end, or a negative number if it is invalid.
func (s *Selector) object(p *path, text string, at, depth int, typed bool) int {
	for m := &p.opening; ; {
		label := at
		switch {
		case m.next != nil && m.next.startsAt(text, at):
			m = m.next
			at += len(m.label)
		case at < len(text) && text[at] == '}':
			return at + 1
		default:
			if m, at = s.unexpected(p, m, text, at); m == nil {
				return at
			}
		}
		// The text may have more spaces after the colon than the label has.
		if at = SkipSpace(text, at); at == len(text) {
			return -1
		}

		end := 0
		plain := false
		switch c := text[at]; {
		case c == '"':
			end, plain = SkipString(text, at)
		case c == '{' && m.targets != nil:
			if at = s.nested(m.targets, text, label, at, depth+1, typed); at < 0 {
				return -1
			}
			continue
		default:
			if end = skipInteger(text, at); end < 0 {
				end = skipValue(text, at, depth+1, typed)
			}
		}
		if end < 0 {
			return -1
		}
		for _, t := range m.targets {
			if f := &s.found[t.id]; !f.Exists() || s.replaces(t) {
				*f = Found{label: label, start: at, end: end, exact: t.exact, Plain: plain}
			}
		}
		at = end
	}
}

// nested reads an object that is the value of a wanted member, and returns its end.
func (s *Selector) nested(targets []target, text string, label, at, depth int, typed bool) (end int) {
	// There are several targets only if paths spell a name differently. The object is then read for each.
	for _, t := range targets {
		f := &s.found[t.id]
		if f.Exists() && !s.replaces(t) {
			continue
		}
		if t.children != nil && depth < MaxDepth {
			end = s.object(t.path, text, at, depth, typed)
		} else if end == 0 {
			end = skipValue(text, at, depth, typed)
		}
		if end < 0 {
			return -1
		}
		*f = Found{label: label, start: at, end: end, exact: t.exact}
	}
	if end == 0 {
		return skipValue(text, at, depth, typed)
	}
	return end
}

// replaces reports whether a member takes the place of the one that its path has found before. If so, it forgets what
// was found inside that one.
func (s *Selector) replaces(t target) bool {
	if s.found[t.id].exact && !t.exact {
		return false
	}
	s.forget(t.path)
	return true
}

func (s *Selector) forget(p *path) {
	for _, child := range p.children {
		if s.found[child.id].Exists() {
			s.found[child.id] = Found{}
			s.forget(child)
		}
	}
}

func (m *member) startsAt(text string, at int) bool {
	if len(m.label) > 2*wordSize || at+2*wordSize > len(text) {
		return strings.HasPrefix(text[at:], m.label)
	}
	start := text[at : at+2*wordSize]
	return (word(start)^m.words[0])&m.masks[0]|(word(start[wordSize:])^m.words[1])&m.masks[1] == 0
}

// unexpected returns the member at text[at], which is not previous.next, and the start of its value. If no member
// follows, it returns nil and the end of the object, which is negative if the text is invalid.
func (s *Selector) unexpected(p *path, previous *member, text string, at int) (_ *member, end int) {
	if m := previous.other; m != nil && m.startsAt(text, at) {
		previous.next, previous.other = m, previous.next
		return m, at + len(m.label)
	}
	start := SkipSpace(text, at)
	isFirst := previous == &p.opening
	if isFirst {
		start = SkipSpace(text, at+len("{"))
	}
	switch {
	case start == len(text):
		return nil, -1
	case text[start] == '}':
		return nil, start + 1
	case isFirst:
	case text[start] == ',':
		start = SkipSpace(text, start+1)
	default:
		return nil, -1
	}
	nameEnd, _ := SkipString(text, start)
	if end = skipColon(text, nameEnd); end < 0 {
		return nil, -1
	}

	m := p.members[text[at:end]]
	if m == nil {
		m = s.newMember(p, text[at:end], Unescape(text[start+1:nameEnd-1]))
	}
	// unknown stands for any member, so it is never expected, and nothing is expected after it.
	if m != &s.unknown && previous != &s.unknown {
		previous.next, previous.other = m, previous.next
	}
	return m, end
}

// newMember returns a member that the objects at a path have not had before.
func (s *Selector) newMember(p *path, label, name string) *member {
	var targets []target
	for _, child := range p.byName[name] {
		targets = append(targets, target{child, true})
	}
	exact := targets
	s.folded = AppendFolded(s.folded[:0], name)
	for _, child := range p.byFolded[string(s.folded)] {
		if !slices.Contains(exact, target{child, true}) {
			targets = append(targets, target{child, false})
		}
	}
	if s.learned == maxLearned || len(label) > maxLabel {
		s.unknown.targets = targets
		return &s.unknown
	}

	m := &member{label: strings.Clone(label), targets: targets}
	for i := range min(len(label), 2*wordSize) {
		shift := i % wordSize * 8
		m.words[i/wordSize] |= uint64(label[i]) << shift
		m.masks[i/wordSize] |= 0xff << shift
	}
	if p.members == nil {
		p.members = map[string]*member{}
	}
	p.members[m.label] = m
	s.learned++
	return m
}

// AppendFolded appends a form of a name that is the same for all names for which strings.EqualFold is true.
func AppendFolded(dst []byte, name string) []byte {
	for _, r := range name {
		switch {
		case 'a' <= r && r <= 'z':
			r -= 'a' - 'A'
		case r >= utf8.RuneSelf:
			// SimpleFold goes up through the cases of a letter, and then wraps around to the lowest.
			for unicode.SimpleFold(r) > r {
				r = unicode.SimpleFold(r)
			}
			r = unicode.SimpleFold(r)
		}
		dst = utf8.AppendRune(dst, r)
	}
	return dst
}
