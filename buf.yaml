version: v2
modules:
  - path: .
    excludes: [bin, test, tools]
lint:
  use: [STANDARD]
  except:
    # The package is the log's, the folder the house's.
    - PACKAGE_DIRECTORY_MATCH
