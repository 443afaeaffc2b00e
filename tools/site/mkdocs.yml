# make site copies the repository's Markdown to bin/site-source, and builds it with this configuration.
site_name: mqcluster
docs_dir: ../../bin/site-source
site_dir: ../../bin/site
strict: true
use_directory_urls: false # Any web server can then serve the site, below any path.
hooks: [hooks.py]

theme:
  name: material
  font: false # The default fonts are loaded from Google.
  features: [navigation.tabs, content.code.copy, search.highlight]

plugins:
  - search:
      # The plugin has jieba split Chinese text into words, and puts U+200B between them.
      separator: '[\s\u200b\-,:;=()\[\]"`/，。：；、（）]+|\.(?!\w)'

markdown_extensions:
  - tables
  - pymdownx.superfences
  - toc:
      permalink: true
      # Headings get the anchors that they have on GitHub.
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}

validation:
  anchors: warn
  nav: {omitted_files: ignore}
