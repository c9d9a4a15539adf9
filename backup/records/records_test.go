package records

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
)

// read returns the records of a file as LINE:KEY=VALUE.
func read(f Format, file string) (all []string, _ error) {
	err := f.Read(strings.NewReader(file), func(r Record) error {
		all = append(all, fmt.Sprintf("%d:%s=%s", r.Line, r.Key, r.Value))
		return nil
	})
	return all, err
}

func wantRecords(t *testing.T, f Format, file string, want ...string) {
	t.Helper()
	if got, err := read(f, file); err != nil || !slices.Equal(got, want) {
		t.Errorf("%.200q: got %.200q and %v, want %.200q", file, got, err, want)
	}
}

func wantError(t *testing.T, f Format, file, want string) {
	t.Helper()
	if _, err := read(f, file); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("%.200q: got %v, want %q", file, err, want)
	}
}

func TestAnyBytesSurviveALine(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	pieces := []string{"a", "é", "😀", `"`, `\`, "\n", "\r", "\x00", "\x7f", "\u2028", "\ufffd", "\ufeff", "<", " ", "\xff", "\xed\xa0\x80"}
	draw := func(n int) (b []byte) {
		for range n {
			b = append(b, pieces[random.IntN(len(pieces))]...)
		}
		return b
	}
	for range 2000 {
		key, value := draw(1+random.IntN(4)), draw(random.IntN(5))
		line := AppendLine(nil, key, value)
		wantRecords(t, JSONLines, string(line), fmt.Sprintf("1:%s=%s", key, value))
		var other struct {
			Key, Value *string
			KeyBytes   []byte `json:"key_base64"`
			ValueBytes []byte `json:"value_base64"`
		}
		agrees := func(want []byte, text *string, encoded []byte) bool {
			if utf8.Valid(want) {
				return text != nil && *text == string(want) && encoded == nil
			}
			return text == nil && bytes.Equal(encoded, want)
		}
		if err := json.Unmarshal(line, &other); err != nil || !agrees(key, other.Key, other.KeyBytes) || !agrees(value, other.Value, other.ValueBytes) {
			t.Fatalf("encoding/json reads %s as %+v (%v), want %q and %q", line, other, err, key, value)
		}
	}
}

func TestLinesAsOtherProgramsWriteThem(t *testing.T) {
	const file = "{\"key\":\"é\",\"value\":\"1\"}\n\n { \"value\" : \"\\ud83d\\ude00\\/\", \"k\\u0065y\": \"b\" } "
	wide, _ := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(file)
	for _, form := range []string{file, file + "\n\n", "\ufeff" + file, strings.ReplaceAll(file, "\n", "\r\n"), wide, compressed(t, ".gz", file), compressed(t, ".zst", wide)} {
		wantRecords(t, JSONLines, form, "1:é=1", "3:b=😀/")
	}
	wantRecords(t, JSONLines, "")
}

func compressed(t *testing.T, name, text string) string {
	var file strings.Builder
	if err := Compress(&file, name, func(w io.Writer) error { _, err := io.WriteString(w, text); return err }); err != nil || file.String() == text {
		t.Fatalf("%s is not compressed: %v", name, err)
	}
	return file.String()
}

func TestBadLineIsNamedWithItsCause(t *testing.T) {
	for line, cause := range map[string]string{
		`{"key":"a"}`:                                  `it has neither "value" nor`,
		`{"value":"a"}`:                                `it has neither "key" nor`,
		`{"key":"","value":"a"}`:                       "the key is empty",
		`{"key":"a","value":1}`:                        `"value" is 1, and must be a string`,
		`{"key":"a","value":null}`:                     `"value" is null`,
		`{"key":"a","key":"b","value":""}`:             "it has two keys",
		`{"key":"a","value":"","value_base64":""}`:     "it has two values",
		`{"Key":"a","value":""}`:                       `unknown field "Key"`,
		`{"key":"YQ==","mod_revision":2,"value":""}`:   `unknown field "mod_revision"`,
		`{"key":"a","value_base64":"a b"}`:             `"value_base64": illegal base64`,
		`{"key":"a","value":"\ud800"}`:                 "invalid JSON at byte",
		`{"key":"a","value":"b",}`:                     "invalid JSON at byte",
		`{"key":"a","value":"b`:                        "the object does not end on this line",
		`{`:                                            "the object does not end on this line",
		`{"key":"a","value":""}{"key":"b","value":""}`: `"{\"key\":\"b\",\"value\":\"\"}" follows the object`,
		"{\"key\":\"\xe9\",\"value\":\"\"}":            "it is not UTF-8",
		"id,name":                                      `"id,name" is not a JSON object`,
		strings.Repeat("x", maxRecordBytes+1):          "the record has more than 64 MiB",
	} {
		wantError(t, JSONLines, `{"key":"k","value":"v"}`+"\n"+line+"\n", "line 2: "+cause)
	}
}

func TestCutOffArchiveIsAnError(t *testing.T) {
	for _, name := range []string{".gz", ".zst"} {
		for text, f := range map[string]Format{`{"key":"k","value":"v"}` + "\n": JSONLines, "id,name\nk,v\n": users.Read} {
			file := compressed(t, name, text)
			for size := 4; size < len(file); size++ {
				wantError(t, f, file[:size], "cut off")
			}
		}
	}
}

var users = CSV{KeyColumn: "id", ValueColumn: "name", Delimiter: ','}

func TestCellsStayAsTheyAre(t *testing.T) {
	wantRecords(t, users.Read, "\ufeffnote,name,id\r\n\r\n\"x\r\ny\",\"a\r\nb\nc \"\"d\"\"\",007\r\n,,\r\n, 1.0 ,Total\n,,e", "3:007=a\r\nb\nc \"d\"", "8:Total= 1.0 ", "9:e=")
	wantRecords(t, CSV{KeyColumn: "id", ValueColumn: "name", Delimiter: ';'}.Read, "id;name\na,b;c\n", "2:a,b=c")
	wantRecords(t, users.Read, "id,name\n")
}

func TestBadRowIsNamedWithItsCause(t *testing.T) {
	for file, cause := range map[string]string{
		"":                             "no row that names the columns",
		"id;name\na;b\n":               `line 1: no column is named "id"`,
		"Report,\nid,name\n":           `line 1: no column is named "id"`,
		"id,name,name\n":               `line 1: two columns are named "name"`,
		"id,name,x\ra,b,c\r":           "line 1: lines end with a carriage return",
		"id,name\na,b\nc\nd,e\n":       "line 3: the row \"c\" does not have the header's 2 cells",
		"id,name\na,b,c\n":             "line 2: the row \"a\" does not have",
		"id,name\n,b\n":                "line 2: the key is empty",
		"id,name\na\u00a0,b\n":         "line 2: key \"a\\u00a0\" begins or ends with white space",
		"id,name\na,\"b\nc,d\n":        "line 2: extraneous or missing \" in quoted-field",
		"id,name\na,\x00\n":            "line 2: it has a zero byte",
		"id,name\na,\xe9\n":            "line 2: it is not UTF-8",
		"id,name\na,b\nid,name\nc,d\n": "line 3: the row repeats the header",
		"id,name\na,\"" + strings.Repeat("x\n", maxRecordBytes/7): "line 2: the row has more than 16 MiB",
	} {
		wantError(t, users.Read, file, cause)
	}
}

func TestTotalsRowNeedsADecision(t *testing.T) {
	skipping, importing := users, users
	skipping.Totals, importing.Totals = SkipTotals, ImportTotals
	for _, label := range []string{"Total", "TOTAL:", "Grand Total", "Summe"} {
		file := "id,name\na,1\n" + label + ",1\n,\n"
		wantError(t, users.Read, file, "line 3: the last row")
		wantRecords(t, skipping.Read, file, "2:a=1")
		wantRecords(t, importing.Read, file, "2:a=1", "3:"+label+"=1")
	}
	wantRecords(t, skipping.Read, "id,name\ntotally,1\n", "2:totally=1")
	wantRecords(t, skipping.Read, "x,id,name\n,a,1\nTotal,,1\n", "2:a=1")
}
