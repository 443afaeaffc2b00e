package sheet

import (
	"strings"
	"testing"
)

func TestMangledCells(t *testing.T) {
	for value := range strings.FieldsSeq("#NV #N/A #WERT! #BEZUG! #ÜBERLAUF! #SPILL! #CALC! #¡VALOR! #¿NOMBRE? ######## Err:502 Fehler:502 1E+11 1,2E+11 -1.5E-07") {
		for _, cell := range []string{value, `"` + value + `"`} {
			for what, row := range map[string]string{"a name": cell + ";p;", "a password": "a;" + cell + ";", "a role": "a;p;" + cell} {
				_, err := Read([]byte("name;password;roles\n"+row), Options{})
				if err == nil || !strings.HasPrefix(err.Error(), "line 2 has "+what+" that") || strings.Contains(err.Error(), value) {
					t.Errorf("%s: %v", row, err)
				}
			}
		}
		if s, err := Read([]byte("1E+11:"+value), Options{}); err != nil || string(s.Users[0].Password) != value {
			t.Errorf("%s in a NAME:PASSWORD line: %v", value, err)
		}
	}
	if _, err := Read([]byte("name,password,place\n1E-01,#SECRET!,#NV\n1E11,#NV1,####"), Options{}); err != nil {
		t.Errorf("values that only resemble errors, and errors in an ignored column: %v", err)
	}
}
