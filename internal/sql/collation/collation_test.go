package collation_test

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/sql/collation"
)

func TestKeysHaveTheOrderOfTheDatabase(t *testing.T) {
	for rule, order := range map[string]string{
		"the type citext": "A=a<a <B<É=é",
		"the type citext with the collation en_US.UTF-8": "A=a<É=é<f",
		"the type inet":                       "9.0.0.1=9.0.0.1/32<10.0.0.0/8<10.9.0.0/8<10.0.0.1<::1=0::1",
		"the collation utf8mb4_0900_ai_ci":    "_<-<1<a=A=á<a <ae=æ<o=ø<ss=ß<z<и<й",
		"the collation utf8mb4_uca1400_ai_ci": "a=Á=a <ss=ß",
		"the collation utf8mb4_0900_as_ci":    "a=A<á<b",
		"the collation utf8mb4_general_ci":    "1<a=Á=a <s=ß<ss<z<_<ø<е=ё<и<й<😀=😁",
		"the collation utf8mb4_bin":           "B<a=a ",
		"the collation latin1_swedish_ci":     "a=Á=a <ü=y<z<å<ä=Æ<ö",
		"the collation en_US.UTF-8":           "< <,<$5<1-1<11<a<A<á<a1<a b<a-b<a_b<ab<aB<Ab<a c<b<_z",
		"the collation en-US-x-icu":           "_z<a<A<a c<ab",
		"the collation sv_SE.utf8":            "a<Z<ä",
	} {
		c := collation.New(rule)
		var previous []byte
		for i, group := range strings.Split(order, "<") {
			texts := strings.Split(group, "=")
			key := c.AppendKey(nil, texts[0])
			if i > 0 && bytes.Compare(previous, key) >= 0 {
				t.Errorf("%s: %q does not follow the text before it", rule, texts[0])
			}
			for _, text := range texts {
				if !bytes.Equal(c.AppendKey(nil, text), key) {
					t.Errorf("%s: %q differs from %q", rule, text, texts[0])
				}
			}
			previous = key
		}
	}
	for _, rule := range []string{"the type ltree", "the collation natural", "the collation utf8mb4_turkish_ci"} {
		if collation.New(rule) != nil {
			t.Errorf("%s is known", rule)
		}
	}
}

// Stored views have these keys in their state, so an upgrade of golang.org/x/text must not change them.
func TestKeysStayTheSame(t *testing.T) {
	got := fmt.Sprintf("%x", collation.New("the collation utf8mb4_0900_as_cs").AppendKey(nil, "Aé 1ж中😀"))
	const want = "15ef164c010914e719e5814e2d129700000020002000320020002000200020002000000802020202020202"
	if got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestFoldKeepsEachCharacterInItsPlace(t *testing.T) {
	for rule, want := range map[string]string{
		"the type citext":                  "é_ø%ßй",
		"the collation utf8mb4_0900_ai_ci": "e_o%ßй",
		"the collation utf8mb4_general_ci": "e_ø%sй",
	} {
		if got := collation.New(rule).Fold("É_Ø%ßЙ"); got != want {
			t.Errorf("%s: got %s, want %s", rule, got, want)
		}
	}
}
