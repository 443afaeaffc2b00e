package sheet

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	gocmp "github.com/google/go-cmp/cmp"
	"golang.org/x/text/encoding/simplifiedchinese"

	"github.com/mqcluster/mqcluster/auth"
)

var zone = time.FixedZone("", 8*3600)

func at(month time.Month, day, hour int) *time.Time {
	return new(time.Date(2027, month, day, hour, 0, 0, 0, zone))
}

// form is one way to save a table.
type form struct {
	separator, encoding, newline string
	quoteAll, blanks, title      bool
	order                        []int
}

var (
	allSeparators = []string{",", ";", "\t"}
	allEncodings  = []string{"utf-8", "utf-8 with a mark", "utf-16le", "utf-16be", "gbk"}
)

func (f form) save(t *testing.T, table [][]string) []byte {
	t.Helper()
	var text strings.Builder
	if f.title {
		padding := strings.Repeat(f.separator, len(f.order)-1) + f.newline
		text.WriteString("Devices: hall 3" + padding + padding)
	}
	for _, row := range table {
		var cells []string
		for _, i := range f.order {
			c := row[i]
			if f.quoteAll || strings.ContainsAny(c, f.separator+"\"\n") {
				c = `"` + strings.ReplaceAll(c, `"`, `""`) + `"`
			}
			if f.blanks {
				c = " " + c + " "
			}
			cells = append(cells, c)
		}
		text.WriteString(strings.Join(cells, f.separator) + f.newline)
	}
	return encode(t, text.String(), f.encoding)
}

// options names the encoding, as the operator must for a file that is not Unicode.
func (f form) options() Options {
	if f.encoding == "gbk" {
		return Options{Encoding: f.encoding, Zone: zone}
	}
	return Options{Zone: zone}
}

func encode(t *testing.T, text, encoding string) (data []byte) {
	t.Helper()
	var order binary.AppendByteOrder = binary.LittleEndian
	switch encoding {
	case "utf-8":
		return []byte(text)
	case "utf-8 with a mark":
		return []byte("\ufeff" + text)
	case "gbk":
		data, err := simplifiedchinese.GBK.NewEncoder().Bytes([]byte(text))
		if err != nil {
			t.Fatal(err)
		}
		return data
	case "utf-16be":
		order = binary.BigEndian
	}
	for _, unit := range utf16.Encode([]rune("\ufeff" + text)) {
		data = order.AppendUint16(data, unit)
	}
	return data
}

func diffUsers(want, got []User) string {
	if slices.EqualFunc(want, got, func(a, b User) bool {
		return a.Name == b.Name && string(a.Password) == string(b.Password) && a.Hash == b.Hash && slices.Equal(a.Roles, b.Roles) &&
			(a.Expires == b.Expires || a.Expires != nil && b.Expires != nil && a.Expires.Equal(*b.Expires))
	}) {
		return "" // thousands of tables are compared, and Diff is slow
	}
	return gocmp.Diff(want, got)
}

func TestOneSheetInEveryForm(t *testing.T) {
	rows := [][]string{
		{"meter-1", `a,b;c"d:e`, "device, hall 3", "2027-03-31", "a4:cf:12:00:00:01"},
		{"温度计", "密码 one", "传感器、device", "2027/4/1 8:00", "two\nlines"},
		{"a4:cf:12:00:00:03", "#1=2", "", "never", ""},
		{"007", "00123", "device", "", "北楼"},
	}
	want := []User{
		{Name: "meter-1", Password: []byte(`a,b;c"d:e`), Roles: []string{"device", "hall 3"}, Expires: at(4, 1, 0)},
		{Name: "温度计", Password: []byte("密码 one"), Roles: []string{"传感器", "device"}, Expires: at(4, 1, 8)},
		{Name: "a4:cf:12:00:00:03", Password: []byte("#1=2"), Expires: &time.Time{}},
		{Name: "007", Password: []byte("00123"), Roles: []string{"device"}},
	}
	for _, titles := range [][]string{
		{"name", "password", "roles", "expires", "Place"},
		{"User Name", "MQTT-Password*", "Role (optional)", "Valid until", "Place"},
		{"用户名", "密码", "角色", "有效期至", "Place"},
	} {
		for _, separator := range allSeparators {
			for _, encoding := range allEncodings {
				for _, order := range [][]int{{0, 1, 2, 3, 4}, {4, 3, 2, 1, 0}, {1, 4, 0, 3, 2}} {
					for bits := range 16 {
						f := form{separator, encoding, []string{"\n", "\r\n"}[bits&1], bits&2 != 0, bits&4 != 0, bits&8 != 0, order}
						s, err := Read(f.save(t, append([][]string{titles}, rows...)), f.options())
						if err != nil {
							t.Fatalf("%s, %+v: %v", titles[0], f, err)
						}
						if diff := diffUsers(want, s.Users); diff != "" || !strings.Contains(fmt.Sprint(s.Notes), `("Place")`) {
							t.Fatalf("%s, %+v: %s\nnotes: %q", titles[0], f, diff, s.Notes)
						}
					}
				}
			}
		}
	}
}

// As mosquitto_passwd 2.0.11 wrote them, of "p$1" and "p2", and others from Python's hashlib and
// libxcrypt, of "päss,1".
const (
	hash7      = "$7$101$RDmMuBkKQY507qWr$H+hnM69vHGvsl48QXEuQR0IQTjVFDyrIaeBF9ocJs2YMegqP4H/YsMU8DmDNBukgG/lKYPUL14zhTvwNbS7PMw=="
	hash6      = "$6$Bpqlu/yzRoOHDuZP$r52jxiNfrf9iJO/vPxTcW/ehpVb3j98S+y08SxUDZZFKuf0QxHiFE7LZCFdDVC+IinP7N09aFb2Gkm+mR3vimA=="
	hashBcrypt = "$2b$05$abcdefghijklmnopqrstuuw1copAhc.4AWQbz4gN7TLydc0GVEKLq"
	salt       = "0f1e2d3c4b5a69788796a5b4c3d2e1f0"
	sumMD5     = "5ca0c70e9c218abdaffe086d0eac7d28"
	sumSuffix  = "236282f7fc5b8746840a790e5b0cb7341a37bd24293355a4962248b61a12c63e"
	sumPBKDF2  = "6dbb4b422c59b4af8803680a35f128ae335d68c47be5bcfa217c1a1400f5677f"
	emqxHeader = "user_id,password_hash,salt,is_superuser\n"
)

func hashes(algorithm, position string, iterations int) Options {
	return Options{Hashes: auth.EMQX{Algorithm: algorithm, SaltPosition: position, Iterations: iterations}}
}

func TestHashesStayHashes(t *testing.T) {
	for _, tt := range []struct {
		text, password string
		o              Options
	}{
		{"a:" + hash7, "p$1", Options{}},
		{"a: " + hash6 + " \r\n", "p2", Options{}},
		{"a:" + hash6, "p2", hashes(Plain, "", 0)},
		{"name;password\na;" + hash7, "p$1", Options{}},
		{"a:" + sumMD5, "päss,1", hashes("md5", "", 0)},
		{emqxHeader + "a," + hashBcrypt + "," + hashBcrypt + ",false", "päss,1", Options{}},
		{emqxHeader + "a," + sumSuffix + "," + salt + ",true", "päss,1", hashes("sha256", "suffix", 0)},
		{"username,password,salt\na," + sumPBKDF2 + "," + salt, "päss,1", hashes("pbkdf2-sha256", "", 4096)},
	} {
		s, err := Read([]byte(tt.text), tt.o)
		if err != nil {
			t.Errorf("%q: %v", tt.text, err)
			continue
		}
		u := s.Users[0]
		if ok, err := auth.Verify(u.Hash, []byte(tt.password)); !ok || err != nil || u.Name != "a" || u.Password != nil {
			t.Errorf("%q: %+v: %v", tt.text, u, err)
		}
	}
}

func TestAccepted(t *testing.T) {
	user := func(name, password string) User { return User{Name: name, Password: []byte(password)} }
	optional := Options{PasswordOptional: true}
	for _, tt := range []struct {
		text string
		o    Options
		want []User
		note string
	}{
		{text: "a:secret\nb: with : colons \n", want: []User{user("a", "secret"), user("b", " with : colons ")}, note: "line 2: the password ends with whitespace"},
		{text: "# id, name, password\n\n \n Jo Ann :x,y;\"z\nuser:secret", want: []User{user("Jo Ann", `x,y;"z`), user("user", "secret")}},
		{text: "a:$uper$ecret\nb:password\nc:{x}y", want: []User{user("a", "$uper$ecret"), user("b", "password"), user("c", "{x}y")}},
		{text: "\xff\xfeg\x00\xfc\x00:\x00\xe4\x00\r\x00\n\x00", want: []User{user("gü", "ä")}},
		{text: "a:" + sumMD5, want: []User{user("a", sumMD5)}, note: "looks like a hash but is treated as plain text"},
		{text: "CN=a,O=b:p\nusername:password", o: Options{Format: FormatLines}, want: []User{user("CN=a,O=b", "p"), user("username", "password")}},
		{text: "a:$6$x", o: hashes(Plain, "", 0), want: []User{user("a", "$6$x")}},
		{text: emqxHeader + "a,p,,true", o: hashes(Plain, "", 0), want: []User{user("a", "p")}, note: "line 2: a superuser"},
		{text: "sep=;\n#;Name;Username;Password\n1;Jo;a;p\n;;;\n", want: []User{user("a", "p")}, note: `ignored: column 1 ("#"), column 2 ("Name")`},
		{text: "Account\nid,password\n7,p", want: []User{user("7", "p")}, note: "above the header on line 2"},
		{text: "name,password\na,p,\nb, q,", want: []User{user("a", "p"), user("b", "q")}, note: "line 3: whitespace around the password"},
		{text: "name,password\na,\" p\"\nb,x\"y", want: []User{user("a", " p"), user("b", `x"y`)}, note: "line 2: whitespace inside the quotes"},
		{text: "device\na\na4:cf:12:00:00:01\n", o: optional, want: []User{{Name: "a"}, {Name: "a4:cf:12:00:00:01"}}},
		{text: "name;hall\na;1,5", o: optional, want: []User{{Name: "a"}}, note: "ignored: column 2"},
	} {
		s, err := Read([]byte(tt.text), tt.o)
		if err != nil {
			t.Errorf("%q: %v", tt.text, err)
		} else if diff := diffUsers(tt.want, s.Users); diff != "" || !strings.Contains(fmt.Sprint(s.Notes), tt.note) {
			t.Errorf("%q: %s\nnotes: %q", tt.text, diff, s.Notes)
		}
	}
}

func TestRefused(t *testing.T) {
	const h = "name,password\n"
	optional := Options{PasswordOptional: true}
	for _, tt := range []struct {
		text, want string
		o          Options
	}{
		{text: "# none\n", want: "there are no users"},
		{text: h, want: "there are no users"},
		{text: "a:p\nhunter2\n", want: "line 2 has no colon"},
		{text: ":hunter2\n", want: "line 1 has no name"},
		{text: "a:\n", want: "line 1 has no password"},
		{text: "a:hunter2" + strings.Repeat("x", 65535), want: "longer than the MQTT limit of 65535 bytes"},
		{text: "a:p\nb:q\na:hunter2", want: "line 3 has the same name as line 1"},
		{text: strings.Repeat("a,hunter2\n", 25), want: "and 15 more"},

		{text: "dev3,hunter2,a4:cf:12:00:00:01", want: "line 1 looks like a row of a table"},
		{text: "dev4\thunter2\t2026-12-01 08:00", want: "line 1 looks like a row of a table"},
		{text: "dev4 hunter2 2026-12-01 08:00", want: "line 1 looks like a row of a table"},
		{text: "dev4 hunter2 a4:cf:12:00:00:01", want: "line 1 looks like a row of a table"},
		{text: "dev4|hunter2|http://x", want: "line 1 looks like a row of a table"},
		{text: "a4:cf:12:00:00:01,dev,hunter2", want: "line 1 looks like a row of a table"},
		{text: `"dev":"hunter2"`, want: "line 1 looks like a row of a table"},
		{text: "username:password\na:hunter2", want: "line 1 looks like a header"},
		{text: "user:pass\na:hunter2", want: "line 1 looks like a header"},
		{text: "a:hunter2\n密码:用户名", want: "line 2 looks like a header"},
		{text: "user_id:password_hash,salt,is_superuser\n", want: "line 1 looks like a header"},
		{text: "# no,name,password\n1:2,a,hunter2", want: "also be read as NAME:PASSWORD lines"},
		{text: "a:hunter2", o: Options{Format: FormatTable}, want: "no header found"},

		{text: "a:" + sumSuffix + "," + salt + ",false", want: "line 1 has a hash that is corrupt"},
		{text: "a:$argon2id$v=19$m=1024,t=1,p=1$hunter2$x", want: "line 1 has a hash that is corrupt"},
		{text: "a:$6$hunter2$svn8UoSVapNtMuq1ukKS4tPQd8iKwSMHWjlO/O817G3uBnIFNjnQJuesI68OTLiBFdcbYEdFCoEOfaS35inz1", want: "unsupported type"},
		{text: "a:!" + hash6 + ":19000:0", want: "unsupported type"},
		{text: `a:"` + hash7 + `"`, want: "unsupported type"},
		{text: "a:$apr1$hunter2$x", want: "unsupported type"},
		{text: "a:$P$B" + sumMD5, want: "unsupported type"},
		{text: "a:{SSHA}hunter2", want: "unsupported type"},
		{text: "a:PBKDF2$sha512$100000$hunter2$" + sumMD5, want: "unsupported type"},
		{text: "a:aHVudGVyMg==:100:" + sumSuffix, want: "unsupported type"},
		{text: h + hash7 + ",a", want: "line 2 has a password hash in place of the name"},
		{text: h + "a," + sumMD5, want: "line 2 has a password that looks like a hash"},
		{text: emqxHeader + "a,hunter2,,false", want: "line 2 has a hash that does not identify its algorithm"},
		{text: emqxHeader + "a," + sumSuffix + ",s,false", o: hashes("sha256", "", 0), want: "no salt position was specified"},
		{text: emqxHeader + "a," + sumSuffix + ",s,false", o: hashes("md5", "prefix", 0), want: "has 64 digits, but md5 produces 32"},
		{text: emqxHeader + "a,hunter2,s,false", o: hashes(Plain, "", 0), want: "plain-text password with a salt"},
		{text: emqxHeader + "a,hunter2,,false", o: hashes(Bcrypt, "", 0), want: "does not contain a bcrypt hash"},
		{text: "name,password,hash\na,hunter2," + hash6, want: "both a password and a hash"},
		{text: h + "a,p", o: hashes("", "prefix", 0), want: "requires a hash algorithm"},

		{text: h + "a,hunter2,x", want: "line 2 has 3 cells, but the header on line 1 has 2"},
		{text: "password,name,hall\nx,hunter2,b,", want: "line 2 has 4 cells"},
		{text: h + "a;hunter2", want: "line 2 has 1 cells"},
		{text: h + "a,\"hunter2\nb,p", want: "line 2 has a quote that is never closed"},
		{text: "name,password,x\na,p,\"1\n2\"\nb,\"x\"hunter2,", want: "line 4 has text after a closing quote"},
		{text: h + "a,\"hunter2\n\"", want: "line 2 has a line break"},
		{text: h + "a,p\nPassword,Name", want: "line 3 is a second header"},
		{text: h + "#a,hunter2", want: "line 2 has a name that begins with #"},
		{text: h + "8.986E+19,hunter2", want: "turned into a number"},
		{text: h + "a,#NAME?", want: "a password that is a spreadsheet's error value"},
		{text: h + "a\u200b,hunter2", want: "invisible"},
		{text: h + "a,", want: "line 2 has no password"},
		{text: "name,device id,password\na,b,hunter2", want: `column 1 ("name") and column 2 ("device id") have the same meaning`},
		{text: "name,password,pwd\na,b,hunter2", want: "have the same meaning"},
		{text: "id,host,password\n1,a,hunter2", want: "the file has no header"},
		{text: "user,hunter2\na,b", want: "line 1 is a header without a password column"},
		{text: "a,hunter2\nuser,password\nb,p", want: "line 1 looks like a user"},
		{text: "name\na;hunter2", o: optional, want: "line 2 has a separator inside the name"},
		{text: "name\na:hunter2", o: optional, want: "line 2 has a separator inside the name"},
		{text: "name,password,expires\na,p,hunter2", want: "line 2 has an expiry that is not a valid date"},
		{text: "name,password,roles\na,p,hunter2\x01", want: "line 2 has too many roles, or a role that contains a control character"},

		{text: "PK\x03\x04hunter2", want: "save the sheet as CSV"},
		{text: "\ufeff" + h + "gr\xfcn,hunter2", want: "is not UTF-8: see line 2"},
		{text: "name,password,g\ufffdltig bis\na,hunter2,31.03.2027", want: "line 1 is a header with a corrupt character in column 3"},
	} {
		s, err := Read([]byte(tt.text), tt.o)
		if s != nil || err == nil || !strings.Contains(err.Error(), tt.want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%.80q: %+v, %v; want %q and no password", tt.text, s, err, tt.want)
		}
	}
}

func TestExpiry(t *testing.T) {
	for text, want := range map[string]*time.Time{
		"2027-03-01": at(3, 2, 0), "2027/3/1": at(3, 2, 0), "2027年3月1日": at(3, 2, 0), "1.3.2027": at(3, 2, 0), "Never": {},
		"2027-03-01 08:00:00": at(3, 1, 8), "01.03.2027 8:00": at(3, 1, 8), "2027-03-01T00:00:00Z": at(3, 1, 8),
		"3/1/2027": nil, "01-03-27": nil, "46447": nil, "2027-02-30": nil, "2027-03-01 25:00": nil, "0001-01-01 08:00": nil,
	} {
		if got, err := parseExpiry(text, 0, zone); !gocmp.Equal(want, got) || (err != nil) != (want == nil) {
			t.Errorf("%s: %v, %v; want %v", text, got, err, want)
		}
	}
}

// A random table in a random form is read exactly. With its header lost, or one row's quoting or
// separator broken, it is refused or read, but no password shows in a name, a note or an error.
func TestRandomTables(t *testing.T) {
	for seed := range uint64(2000) {
		random := rand.New(rand.NewPCG(seed, 1))
		pick := func(from ...string) string { return from[random.IntN(len(from))] }
		table := [][]string{{pick("name", "USERNAME", "账号"), pick("password", "口令"), "roles", "remark"}}
		var want []User
		for i := range 1 + random.IntN(5) {
			u := User{Name: fmt.Sprint(pick("dev", "仪表", "Jo Ann ", "+49"), i), Roles: []string{"a", "b c"}[:random.IntN(3)]}
			password := ""
			for range random.IntN(4) {
				password += pick(",", ";", "\t", `"`, ":", " ", "#", "=", "'", "秘密", `\`)
			}
			password = "x" + password + "hunter2"
			u.Password = []byte(password)
			want = append(want, u)
			table = append(table, []string{u.Name, password, strings.Join(u.Roles, pick(",", ";", "|")), pick("", "08:00", "a\nb", `5" pipe`)})
		}
		f := form{pick(allSeparators...), pick(allEncodings...), pick("\n", "\r\n"), random.IntN(2) == 0, random.IntN(2) == 0, random.IntN(2) == 0, random.Perm(4)}
		s, err := Read(f.save(t, table), f.options())
		if err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		if diff := diffUsers(want, s.Users); diff != "" {
			t.Fatalf("seed %d: %s", seed, diff)
		}
		f.encoding = "utf-8"
		whole := string(f.save(t, table))
		for _, damaged := range []string{
			string(f.save(t, table[1:])), strings.ReplaceAll(whole, `"`, ""), string(f.save(t, table[:1])) + strings.ReplaceAll(string(f.save(t, table[1:])), f.separator, "|"),
		} {
			s, err := Read([]byte(damaged), Options{})
			shown := fmt.Sprint(err)
			for _, u := range cmp.Or(s, &Sheet{}).Users {
				shown += fmt.Sprint(u.Name, u.Roles, s.Notes)
			}
			if strings.Contains(shown, "hunter2") {
				t.Fatalf("seed %d: %q shows %s", seed, damaged, shown)
			}
		}
	}
}

func TestExport(t *testing.T) {
	data := AppendRow(nil, "name", "password")
	var want []User
	for _, name := range []string{"plain", "=1+1", "+49", "-x", "@x", "＝x", "'", "'=x", "a;=1+1", `a,"b"`, "#1", "a:b", `="x"`} {
		want = append(want, User{Name: name, Password: NewPassword()})
		data = AppendRow(data, name, string(want[len(want)-1].Password))
	}
	for _, separator := range []byte(",;\t") {
		for line := range strings.Lines(string(data)) {
			s := scanner{rest: line, separator: ','}
			if line[0] != '"' { // a spreadsheet keeps a quoted cell together, whatever its separator
				s.separator = separator
			}
			record, err := s.next()
			if err != nil || slices.ContainsFunc(record, func(c cell) bool { return strings.IndexAny(c.text, "=+-@＝") == 0 }) {
				t.Errorf("%q has a formula: %v", line, err)
			}
		}
	}
	s, err := Read(data, Options{})
	if err != nil {
		t.Fatal(err)
	}
	if diff := diffUsers(want, s.Users); diff != "" {
		t.Error(diff)
	}
}

func TestNewPassword(t *testing.T) {
	seen := map[string]bool{}
	for range 1000 {
		p := string(NewPassword())
		if len(p) != 20 || p[0] < 'A' || strings.ContainsAny(p, "01IOlo"+escapedStarts+separators) || seen[p] {
			t.Fatal(p)
		}
		seen[p] = true
	}
}

func TestGeneratedPasswordHasTheMinimumLength(t *testing.T) {
	for minLength, want := range map[int]int{0: 20, 20: 20, 21: 40, 64: 80} {
		var u User
		if u.GeneratePassword(minLength); len(u.Password) != want {
			t.Errorf("a minimum of %d gives %d characters, want %d", minLength, len(u.Password), want)
		}
	}
}

// Whatever is read is a list of distinct, valid users, and no hash is among the passwords.
func FuzzRead(f *testing.F) {
	for _, seed := range []string{"a:b\nc::d", "a:" + hash6 + "\n#c\n\n", "T\nname;password;roles\n\"a\";\"\"\"\";x,y\n", "\xd3\xc3\xbb\xa7\tpw\na\tb", emqxHeader + "a,b,c,true"} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		s, err := Read(data, Options{})
		if err != nil {
			return
		}
		seen := map[string]bool{}
		for _, u := range s.Users {
			if auth.ValidUser(u.Name) != nil || seen[u.Name] || (u.Hash == "") == (len(u.Password) == 0) || auth.ValidHash(string(u.Password)) == nil {
				t.Errorf("%+v", u)
			}
			seen[u.Name] = true
		}
	})
}
