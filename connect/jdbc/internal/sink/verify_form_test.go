package sink

import "testing"

// Some spellings of each value take a shortcut, and the others are parsed.
func TestSpellingsOfAValueHaveOneForm(t *testing.T) {
	check := func(normalize func(string) string, values ...[]string) {
		t.Helper()
		seen := map[string]bool{}
		for _, spellings := range values {
			want := normalize(spellings[0])
			if seen[want] {
				t.Errorf("%s has the form %s of another value", spellings[0], want)
			}
			seen[want] = true
			for _, text := range spellings {
				if got := normalize(text); got != want {
					t.Errorf("%s has the form %s, want %s", text, got, want)
				}
			}
		}
	}
	check(plainNumber, []string{"120", "120.00", "1.2e2", "0120"}, []string{"12"}, []string{"1.50", "+1.5", "15e-1"})
	check(plainBool, []string{"t", "1"}, []string{"f", "0"})
	check(plainUUID, []string{"a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11", "{A0EEBC999C0B4EF8BB6D6BB9BD380A11}"})
	check(plainInstant,
		[]string{"2024-01-10", "2024-01-10 00:00:00.000", "2024-01-09 24:00:00", "2024-01-10 01:00:00+01"},
		[]string{"2024-01-10 BC"},
		[]string{"2024-02-29", "20240229", "20240229000000"},
		[]string{"2024-01-10 10:20:30+00", "2024-01-10T10:20:30Z", "2024-01-10 10:20:30+00:00:00"},
		[]string{"2024-01-10 10:20:30.50+00", "2024-01-10 09:20:30.5-01"},
		[]string{"2024-01-10 10:20:30.5+01"},
		[]string{"infinity"})
}
