package textfile_test

import (
	"strings"
	"testing"

	"ottla.dev/ottla/internal/text/textfile"
)

func TestAnAmbiguousPointAfterTheLookAheadIsAnError(t *testing.T) {
	input := "price;quantity\n" + strings.Repeat("12;3\n", textfile.LookAheadRows+10) + "12;1.200\n"
	next, err := table(textfile.TableOptions{})(strings.NewReader(input), textfile.Options{})
	for err == nil {
		_, err = next()
	}
	if !strings.Contains(err.Error(), `"1.200" in column "quantity", whose point may separate thousands`) {
		t.Errorf("got %v", err)
	}
}
