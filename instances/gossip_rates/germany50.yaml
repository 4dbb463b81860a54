# SNDlib: Germany, 50 cities. Every exchange costs 1: the objective counts messages.

problem: gossip_rates
schema_version: 2
name: germany50
source: 'SNDlib network `germany50` (Orlowski, Wessaely, Pioro, Tomaszewski: SNDlib 1.0 - Survivable
  Network Design Library, Networks 55, 2010), restated from the Python package topohub 1.5.1
  (MIT licence, Copyright (c) 2023 Piotr Jurkiewicz)'

topology:
  kind: graph
  nodes: [Aachen, Augsburg, Bayreuth, Berlin, Bielefeld, Braunschweig, Bremen, Bremerhaven,
    Chemnitz, Darmstadt, Dortmund, Dresden, Duesseldorf, Erfurt, Essen, Flensburg, Frankfurt,
    Freiburg, Fulda, Giessen, Greifswald, Hamburg, Hannover, Kaiserslautern, Karlsruhe, Kassel,
    Kempten, Kiel, Koblenz, Koeln, Konstanz, Leipzig, Magdeburg, Mannheim, Muenchen, Muenster,
    Norden, Nuernberg, Oldenburg, Osnabrueck, Passau, Regensburg, Saarbruecken, Schwerin, Siegen,
    Stuttgart, Trier, Ulm, Wesel, Wuerzburg]
  edges:
    - {a: Aachen, b: Koeln}
    - {a: Aachen, b: Wesel}
    - {a: Aachen, b: Trier}
    - {a: Augsburg, b: Ulm}
    - {a: Augsburg, b: Muenchen}
    - {a: Augsburg, b: Wuerzburg}
    - {a: Bayreuth, b: Leipzig}
    - {a: Bayreuth, b: Chemnitz}
    - {a: Bayreuth, b: Nuernberg}
    - {a: Berlin, b: Leipzig}
    - {a: Berlin, b: Dresden}
    - {a: Berlin, b: Schwerin}
    - {a: Berlin, b: Magdeburg}
    - {a: Berlin, b: Greifswald}
    - {a: Bielefeld, b: Muenster}
    - {a: Bielefeld, b: Siegen}
    - {a: Bielefeld, b: Hannover}
    - {a: Bielefeld, b: Braunschweig}
    - {a: Braunschweig, b: Magdeburg}
    - {a: Braunschweig, b: Hamburg}
    - {a: Braunschweig, b: Hannover}
    - {a: Braunschweig, b: Kassel}
    - {a: Bremen, b: Oldenburg}
    - {a: Bremen, b: Bremerhaven}
    - {a: Bremen, b: Hannover}
    - {a: Bremerhaven, b: Flensburg}
    - {a: Chemnitz, b: Dresden}
    - {a: Chemnitz, b: Erfurt}
    - {a: Darmstadt, b: Frankfurt}
    - {a: Darmstadt, b: Mannheim}
    - {a: Darmstadt, b: Kaiserslautern}
    - {a: Dortmund, b: Essen}
    - {a: Dortmund, b: Muenster}
    - {a: Dortmund, b: Siegen}
    - {a: Dortmund, b: Kassel}
    - {a: Dresden, b: Leipzig}
    - {a: Dresden, b: Erfurt}
    - {a: Duesseldorf, b: Essen}
    - {a: Duesseldorf, b: Koeln}
    - {a: Erfurt, b: Leipzig}
    - {a: Erfurt, b: Kassel}
    - {a: Erfurt, b: Wuerzburg}
    - {a: Essen, b: Wesel}
    - {a: Flensburg, b: Kiel}
    - {a: Frankfurt, b: Koblenz}
    - {a: Frankfurt, b: Giessen}
    - {a: Frankfurt, b: Fulda}
    - {a: Freiburg, b: Karlsruhe}
    - {a: Freiburg, b: Konstanz}
    - {a: Fulda, b: Kassel}
    - {a: Fulda, b: Giessen}
    - {a: Fulda, b: Wuerzburg}
    - {a: Giessen, b: Siegen}
    - {a: Giessen, b: Kassel}
    - {a: Greifswald, b: Schwerin}
    - {a: Hamburg, b: Schwerin}
    - {a: Hamburg, b: Kiel}
    - {a: Hamburg, b: Hannover}
    - {a: Hannover, b: Osnabrueck}
    - {a: Kaiserslautern, b: Koblenz}
    - {a: Kaiserslautern, b: Saarbruecken}
    - {a: Kaiserslautern, b: Karlsruhe}
    - {a: Karlsruhe, b: Mannheim}
    - {a: Karlsruhe, b: Saarbruecken}
    - {a: Karlsruhe, b: Stuttgart}
    - {a: Kempten, b: Konstanz}
    - {a: Kempten, b: Muenchen}
    - {a: Kiel, b: Schwerin}
    - {a: Koblenz, b: Koeln}
    - {a: Koblenz, b: Siegen}
    - {a: Koblenz, b: Trier}
    - {a: Konstanz, b: Stuttgart}
    - {a: Leipzig, b: Magdeburg}
    - {a: Magdeburg, b: Schwerin}
    - {a: Muenchen, b: Passau}
    - {a: Muenchen, b: Nuernberg}
    - {a: Muenchen, b: Regensburg}
    - {a: Muenster, b: Osnabrueck}
    - {a: Norden, b: Wesel}
    - {a: Norden, b: Oldenburg}
    - {a: Nuernberg, b: Wuerzburg}
    - {a: Nuernberg, b: Regensburg}
    - {a: Oldenburg, b: Wesel}
    - {a: Oldenburg, b: Osnabrueck}
    - {a: Passau, b: Regensburg}
    - {a: Saarbruecken, b: Trier}
    - {a: Stuttgart, b: Ulm}
    - {a: Stuttgart, b: Wuerzburg}
algorithm: a2cid2
