package alarm

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
	"unicode"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/problems"
)

// inspect visits the non-test files that match a pattern. constant resolves string constants.
func inspect(t *testing.T, pattern string, visit func(n ast.Node, constant func(ast.Expr) (string, bool))) {
	t.Helper()
	paths, err := filepath.Glob(pattern)
	if err != nil || len(paths) == 0 {
		t.Fatalf("no files match %s: %v", pattern, err)
	}
	var files []*ast.File
	named := map[string]ast.Expr{}
	for _, path := range slices.DeleteFunc(paths, func(p string) bool { return strings.HasSuffix(p, "_test.go") }) {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, file)
		for n := range ast.Preorder(file) {
			if v, ok := n.(*ast.ValueSpec); ok && len(v.Names) == 1 && len(v.Values) == 1 {
				named[v.Names[0].Name] = v.Values[0]
			}
		}
	}
	var constant func(ast.Expr) (string, bool)
	constant = func(e ast.Expr) (string, bool) {
		switch e := e.(type) {
		case *ast.BasicLit:
			text, err := strconv.Unquote(e.Value)
			return text, err == nil
		case *ast.Ident:
			return constant(named[e.Name])
		case *ast.BinaryExpr:
			x, okX := constant(e.X)
			y, okY := constant(e.Y)
			return x + y, okX && okY
		}
		return "", false
	}
	for _, file := range files {
		for n := range ast.Preorder(file) {
			visit(n, constant)
		}
	}
}

func hasChinese(text string) bool {
	return strings.ContainsFunc(text, func(r rune) bool { return unicode.Is(unicode.Han, r) })
}

// verbs lists the argument and the verb of each placeholder, in the order of the arguments.
func verbs(format string) (all []string) {
	next := 1
	for _, m := range regexp.MustCompile(`%([.\d]*)(?:\[(\d+)\])?([a-z])`).FindAllStringSubmatch(format, -1) {
		if m[2] != "" {
			next, _ = strconv.Atoi(m[2])
		}
		all, next = append(all, fmt.Sprint(next, m[1]+m[3])), next+1
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// TestEveryTextIsTranslated reads the source, so that it also covers alarms that no test raises.
func TestEveryTextIsTranslated(t *testing.T) {
	texts, raised := map[string]bool{}, map[string]bool{}
	inspect(t, "*.go", func(n ast.Node, constant func(ast.Expr) (string, bool)) {
		call, ok := n.(*ast.CallExpr)
		if !ok {
			return
		}
		note := func(in map[string]bool, e ast.Expr) {
			// The wrappers pass on their parameters kind and format.
			if text, ok := constant(e); ok {
				in[text] = true
			} else if name := fmt.Sprint(e); name != "kind" && name != "format" {
				t.Errorf("%s is given %s, which is not a constant", call.Fun, name)
			}
		}
		switch fmt.Sprint(call.Fun) {
		case "say":
			note(texts, call.Args[0])
		case "plural":
			note(texts, call.Args[2])
		case "newAlarm":
			note(raised, call.Args[1])
		case "add":
			note(raised, call.Args[1])
			// The format follows the kind, or else a node or a time.
			if text, _ := constant(call.Args[2]); text != "" {
				note(texts, call.Args[2])
			} else {
				note(texts, call.Args[3])
			}
		}
	})
	for text := range texts {
		if zh, ok := chinese[text]; !ok {
			t.Errorf("add the Chinese of %q", text)
		} else if !slices.Equal(verbs(text), verbs(zh)) {
			t.Errorf("%q and %q have different placeholders", text, zh)
		}
	}
	for text := range chinese {
		if !texts[text] {
			t.Errorf("%q is translated, but not used", text)
		}
	}
	for name := range raised {
		if k := kinds[name]; k.title == "" || !hasChinese(k.titleZH) {
			t.Errorf("add %s to kinds, with both titles", name)
		}
	}
	for name, k := range kinds {
		if !raised[name] || slices.ContainsFunc(k.hiddenBy, func(other string) bool { return !raised[other] }) {
			t.Errorf("%s, or a kind that hides it, is never raised", name)
		}
	}
}

func TestEveryCauseIsTranslated(t *testing.T) {
	causes := 0
	inspect(t, "../internal/problems/explain.go", func(n ast.Node, constant func(ast.Expr) (string, bool)) {
		if r, ok := n.(*ast.ReturnStmt); ok && len(r.Results) == 3 {
			if what, ok := constant(r.Results[1]); ok && what != "" {
				if causes++; !hasChinese(chineseCauses[what]) {
					t.Errorf("add the Chinese of %q", what)
				}
			}
		}
	})
	if causes < 50 {
		t.Errorf("found only %d causes", causes)
	}
}

func TestAlarmsInBothLanguages(t *testing.T) {
	o := healthy(time.Unix(1e9, 0))
	kind, reason, what, remedy := problems.Explain(problems.QueueFull, "")
	all := evaluate(o, Inputs{
		Nodes: []NodeStatus{
			{Listeners: []Listener{{Name: "tls", Until: o.At.Add(72 * time.Hour)}}},
			{Troubles: []problems.Trouble{{Kind: kind, Reason: reason, What: what, Remedy: remedy, Whom: []uint32{1}, Names: []string{"%s"}, Count: 7}}},
		},
		Backups: []api.BackupJob{{Name: "s3", External: true, Interval: time.Hour, LastSuccess: o.At, Error: "403"}},
	})
	var got []string
	for _, a := range all {
		got = append(got, a.Title, a.TitleZH, a.TextZH)
	}
	want := []string{
		"Certificate of listener tls on a needs renewal", "节点 a 的监听器 tls 需要更新证书", "节点 a 的监听器 tls 的证书将在 3 天后过期：请替换证书文件，节点会自动重新加载。",
		"Messages are being dropped", "消息被丢弃", `1 台设备的 7 条消息被丢弃（队列已满，最早的消息被丢弃；在线的客户端仍可能收到其中一部分）：“%s”。处理建议：见仪表盘的“问题”页面（mqcluster problems）。`,
		"Backup failed: s3", "备份失败：s3", "任务 s3 的定时备份失败：“403”。下一次备份成功后，此告警即恢复。",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}

func TestCommonCausesAreTranslated(t *testing.T) {
	for err, want := range map[error]string{
		fault.PostgresColumnMissing.New("t", `ALTER TABLE "t" ADD "$1" text`): `数据表 t 缺少一列，请执行 ALTER TABLE "t" ADD "$1" text`,
		fault.ServerBodyUnexpected.New(200, " OK"):                            "服务器返回了状态码 200，但响应内容不符合所选的格式",
		fault.ServerStatus.New(502, " Bad Gateway"):                           "服务器返回了状态码 502",
		fmt.Errorf("%w with a web page", fault.ServerStatus.New(200, " OK")):  "“the server returned 200 OK with a web page”",
	} {
		if got := explain(err.Error(), fault.CodedOf(err)); got.en != err.Error() || got.zh != want {
			t.Errorf("%q gives %q", err, got.zh)
		}
	}
}
