<?xml version="1.0" encoding="UTF-8"?>
<!-- One jar with the classes, the native library, and JNA, which calls it. -->
<assembly xmlns="http://maven.apache.org/ASSEMBLY/2.2.0">
  <id>jar</id>
  <formats><format>jar</format></formats>
  <includeBaseDirectory>false</includeBaseDirectory>
  <fileSets>
    <fileSet>
      <directory>${project.build.outputDirectory}</directory>
      <outputDirectory/>
    </fileSet>
  </fileSets>
  <files>
    <file>
      <source>${farshore.library}</source>
      <outputDirectory>io/farshore/hadoop/${os.arch}</outputDirectory>
      <destName>libfarshore_capi.so</destName>
    </file>
  </files>
  <dependencySets>
    <dependencySet>
      <useProjectArtifact>false</useProjectArtifact>
      <includes><include>net.java.dev.jna:jna</include></includes>
      <unpack>true</unpack>
    </dependencySet>
  </dependencySets>
</assembly>
