package manifest_test

import (
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"ottla.dev/ottla/internal/client/apply/manifest"
)

func write(t rapid.TB, set *manifest.Set) (text string, variables []string) {
	writer := manifest.NewWriter(set)
	for _, kind := range manifest.Kinds() {
		part, err := writer.Write(kind)
		if err != nil {
			t.Fatal(err)
		}
		text += string(part)
	}
	return text, writer.Variables
}

func TestAnyTextIsReadBack(t *testing.T) {
	pieces := []string{
		"\n", "\r", "\t", " ", "a", "#", ": ", "- ", "'", `"`, `\`, "*", "&", "!", "<<", "~", "null", "no", "010",
		"1e+06",
		"1_0", "---", "|", "{", ",", "é", "\ufeff", "\u2028", "\u0085", "\u00a0", "\x00", "😀", "2024-01-02", "=",
	}
	texts := rapid.Map(rapid.SliceOfN(rapid.SampledFrom(pieces), 1, 5), func(all []string) string {
		return strings.Join(all, "")
	})
	rapid.Check(t, func(t *rapid.T) {
		for _, text := range rapid.SliceOfN(texts, 10, 10).Draw(t, "texts") {
			set := manifest.NewSet()
			set.Groups[text] = manifest.Config{text: {Text: text}, "empty": {}}
			set.Subjects["s"] = manifest.Subject{Versions: []manifest.Schema{
				{
					Type:       manifest.Avro,
					Text:       text,
					References: []manifest.Reference{{Name: text, Subject: "t", Version: 1}},
				},
			}}
			written, _ := write(t, set)
			got, err := load(written)
			if err != nil {
				t.Fatalf("%q: %v\n%s", text, err, written)
			}
			schema := got.Subjects["s"].Versions[0]
			if got.Groups[text][text].Text != text || schema.Text != text || schema.References[0].Name != text {
				t.Fatalf("%q was read as %+v\n%s", text, got, written)
			}
		}
	})
}

func TestSecretsBecomeDistinctReferences(t *testing.T) {
	set := mustLoad(t, `
users: [{name: a.b, password: {env: X}}, {name: a-b, password: {env: X}}]
connectors: [{name: c, config: {connector.class: C, key: {env: X}}}]
`)
	text, variables := write(t, set)
	want := []string{"USER_A_B_PASSWORD", "USER_A_B_PASSWORD_2", "CONNECTOR_C_KEY"}
	if strings.Contains(text, secret) || !slices.Equal(variables, want) {
		t.Errorf("variables %v in\n%s", variables, text)
	}
}
