package ui

import "testing"

func TestRenderEscapesAndDropsWhatIsActive(t *testing.T) {
	n := E(
		"a.x", A("href", "javascript:alert(1)"), A("onclick", "f()"), A("style", "top:0"), A("title", `"><`),
		"<b>\xff", Link("//other.example"), Link("/\\other.example"), Link("/\t/other.example"),
	)
	want := `<a href="#" title="&#34;&gt;&lt;" class="x">&lt;b&gt;` + "\uFFFD" +
		`<a href="#"></a><a href="#"></a><a href="#"></a></a>`
	if got := string(Render(n, "")); got != want {
		t.Errorf("got %s", got)
	}
}

func TestFormats(t *testing.T) {
	for _, c := range [][2]string{
		{Int(-9007199254740993), "-9,007,199,254,740,993"},
		{Int(-123), "-123"},
		{Bytes(999_600), "1 MB"},
		{Rate(12.34), "12.3/s"},
		{Path("groups", "..", "a/b", "~"), "/groups/~../a%2Fb/~~"},
		{Shell("a b", "it's", "$x", "a-1"), `ottla 'a b' 'it'\''s' '$x' a-1`},
		{Shell("\x03id\n'", "\xff"), `ottla $'\003id\012\047' $'\377'`},
	} {
		if c[0] != c[1] {
			t.Errorf("got %s, want %s", c[0], c[1])
		}
	}
}
