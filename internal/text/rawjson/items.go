package rawjson

import "strings"

// MaxDepth is the deepest nesting of arrays and objects that counts as valid.
const MaxDepth = 200

// Items iterates over the members of an object or the elements of an array, and validates them on the way. It
// allocates only to unescape a name.
type Items struct {
	text      string
	at        int // of the opening bracket, a comma or the closing bracket; -1 after an error
	depth     int
	closing   byte
	typed     bool
	started   bool   // an item has been read, so the closing bracket may not follow a comma
	plainName bool   // name needs no unescaping
	name      string // of the current member, without its quotes and still escaped
	raw       string // the JSON of the current item
}

// ItemsAt returns an iterator over the array or object whose opening bracket is text[at].
func ItemsAt(text string, at int, typed bool) Items {
	return Items{text: text, at: at, typed: typed, closing: text[at] + 2} // ] and } are two after [ and {
}

// Members returns an iterator over the members of any text, which may start with a byte-order mark. Valid reports the
// outcome.
func Members(text string, typed bool) Items {
	at := SkipSpace(text, 0)
	if strings.HasPrefix(text, "\ufeff") {
		at = SkipSpace(text, len("\ufeff"))
	}
	if at == len(text) || text[at] != '{' {
		return Items{at: -1}
	}
	return ItemsAt(text, at, typed)
}

// Opening returns the opening bracket.
func (it *Items) Opening() byte { return it.closing - 2 }

// Closing returns the closing bracket.
func (it *Items) Closing() byte { return it.closing }

// Valid reports, after Next has returned false, whether the text was one complete array or object.
func (it *Items) Valid() bool { return it.at >= 0 && SkipSpace(it.text, it.at+1) == len(it.text) }

// Next moves to the next item.
func (it *Items) Next() bool {
	s := it.text
	i := it.at
	if i < 0 || s[i] == it.closing {
		return false
	}

	it.at = -1 // so that every early return marks an error
	if i = SkipSpace(s, i+1); i == len(s) {
		return false
	}
	if !it.started && s[i] == it.closing {
		it.at = i
		return false
	}

	it.started = true
	if it.closing == '}' {
		end, plain := SkipString(s, i)
		if end < 0 {
			return false
		}
		it.name = s[i+1 : end-1]
		it.plainName = plain
		if i = SkipSpace(s, end); i == len(s) || s[i] != ':' {
			return false
		}
		i = SkipSpace(s, i+1)
	}

	end := skipInteger(s, i)
	if end >= 0 {
		it.raw = s[i:end]
		it.at = end
		return true
	}

	if end = skipValue(s, i, it.depth+1, it.typed); end < 0 {
		return false
	}
	it.raw = s[i:end]
	if i = SkipSpace(s, end); i == len(s) || (s[i] != ',' && s[i] != it.closing) {
		return false
	}
	it.at = i
	return true
}

// Name returns the name of the current member.
func (it *Items) Name() string {
	if it.plainName {
		return it.name
	}
	return Unescape(it.name)
}

// Raw returns the text of the current item.
func (it *Items) Raw() string { return it.raw }

// Validate reports whether text is one value, and returns that without the white space around it.
func Validate(text string, typed bool) (raw string, ok bool) {
	start := SkipSpace(text, 0)
	end := SkipValue(text, start, typed)
	if end < 0 || SkipSpace(text, end) != len(text) {
		return "", false
	}
	return text[start:end], true
}

// SkipValue returns the end of the value at s[i], or a negative number if it is invalid.
func SkipValue(s string, i int, typed bool) int { return skipValue(s, i, 0, typed) }

func skipValue(s string, i, depth int, typed bool) int {
	if i == len(s) {
		return -1
	}
	switch s[i] {
	case '"':
		end, _ := SkipString(s, i)
		return end
	case '{', '[':
		return skipItems(s, i, depth, typed)
	case 't', 'f', 'n':
		return SkipWord(s, i)
	case '@':
		if typed && IsTagged(s[i:]) {
			end, _ := SkipString(s, i+len("@n"))
			return end
		}
		if typed {
			i++
		}
	}
	return SkipNumber(s, i)
}

// skipItems is skipValue for an array or object. Items would do, but keeps its state in memory, which is slower.
func skipItems(s string, i, depth int, typed bool) int {
	closing := s[i] + 2
	if i = SkipSpace(s, i+1); i == len(s) || depth >= MaxDepth {
		return -1
	}
	if s[i] == closing {
		return i + 1
	}
	for {
		if closing == '}' {
			if i, _ = SkipString(s, i); i < 0 {
				return -1
			}
			if i = SkipSpace(s, i); i == len(s) || s[i] != ':' {
				return -1
			}
			i = SkipSpace(s, i+1)
		}
		if i < len(s) && s[i] == '"' {
			i, _ = SkipString(s, i)
		} else if end := skipInteger(s, i); end >= 0 {
			i = end
		} else {
			i = skipValue(s, i, depth+1, typed)
		}
		if i < 0 {
			return -1
		}
		switch i = SkipSpace(s, i); {
		case i < len(s) && s[i] == ',':
			i = SkipSpace(s, i+1)
		case i < len(s) && s[i] == closing:
			return i + 1
		default:
			return -1
		}
	}
}

// IsTagged reports whether typed JSON that starts with @ goes on with a letter and a string.
func IsTagged(s string) bool { return len(s) > 2 && s[1] >= 'a' && s[2] == '"' }
